// Receives HTTP callbacks from rdq, and verifies their signatures as Standard Webhooks describes.
import { createHmac, timingSafeEqual } from "node:crypto";
import { createServer, type IncomingHttpHeaders } from "node:http";
import { buffer } from "node:stream/consumers";

const TOLERANCE_SECONDS = 300;
const KEY = Buffer.from((process.env.WEBHOOK_SECRET ?? "").replace(/^whsec_/, ""), "base64");
if (KEY.length < 24) throw new Error("Set WEBHOOK_SECRET to whsec_ and at least 24 bytes in base64.");

function isGenuine(headers: IncomingHttpHeaders, body: Buffer): boolean {
  const { "webhook-id": id, "webhook-timestamp": timestamp, "webhook-signature": signatures } = headers;
  if (!/^\d+$/.test(String(timestamp))) return false; // or it could swallow the beginning of the body
  const isRecent = Math.abs(Date.now() / 1000 - Number(timestamp)) <= TOLERANCE_SECONDS;
  const digest = createHmac("sha256", KEY).update(`${id}.${timestamp}.`).update(body).digest("base64");
  const expected = Buffer.from(`v1,${digest}`);
  const given = String(signatures).split(" ").map((signature) => Buffer.from(signature));
  return isRecent && given.some((one) => one.length === expected.length && timingSafeEqual(one, expected));
}

createServer(async (request, response) => {
  const body = await buffer(request).catch(() => null); // null if the connection broke
  if (!body || !isGenuine(request.headers, body)) return response.writeHead(401).end();

  // Do the work here, once for each webhook-id: a task may arrive again.
  console.log(`received ${request.headers["webhook-id"]}: ${body.length} bytes`);
  response.writeHead(204).end();
}).listen(Number(process.env.PORT ?? 8080), "127.0.0.1");
