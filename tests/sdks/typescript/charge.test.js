const { defineTask, PermanentError } = require("rdq");
const { testContext, testTask } = require("rdq/testing");

async function charge({ payload }) {
  if (payload.order < 1) throw new PermanentError("there is no such order");
}

test("an unknown order is not retried", async () => {
  const task = testTask(defineTask("payments", "charge"), { order: 0 });
  await expect(charge(task, testContext())).rejects.toThrow(PermanentError);
});
