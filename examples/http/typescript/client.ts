// Submits, claims, fails, lists and redrives a task. The compiler checks the paths, bodies and answers
// against rdq.d.ts, which is generated from the OpenAPI document: see ../README.md.
import createClient from "openapi-fetch";
import type { paths } from "./rdq.js";

// Some routes can also answer in NDJSON. The second type says that this client never asks for it.
const rdq = createClient<paths, `application/${"json" | "problem+json"}`>({
  baseUrl: process.env.RDQ_URL,
  redirect: "manual",
  headers: { Authorization: `Bearer ${process.env.RDQ_TOKEN}` },
});

function ok<T>({ data, error }: { data?: T; error?: unknown }): T {
  if (data === undefined) throw new Error(JSON.stringify(error));
  return data;
}

const submitted = await rdq.POST("/v1/queues/{queue}/tasks", {
  params: { path: { queue: "trial" } },
  body: { handler: "charge", payload: { order: 42 } },
});
console.log("submitted:", ok(submitted).outcome);

const claimed = await rdq.POST("/v1/claims", { body: { queues: ["trial"], runner: "node", wait: 25 } });
for (const { task_id, claim_token, handler } of ok(claimed).tasks) {
  console.log("claimed:", handler);
  const failed = await rdq.POST("/v1/tasks/{task_id}/fail", {
    params: { path: { task_id } },
    body: { claim_token, error_type: "CardExpired", error_class: "PERMANENT" },
  });
  console.log("failed:", ok(failed).status);
}

const letters = await rdq.GET("/v1/dead-letters", { params: { query: { queue: "trial" } } });
for (const { task_id, error_type } of ok(letters).items) {
  console.log("listed:", error_type);
  const redriven = await rdq.POST("/v1/tasks/{task_id}/redrive", {
    params: { path: { task_id } },
    body: { reason: "a new card" },
  });
  console.log("redriven:", ok(redriven).status);
}
