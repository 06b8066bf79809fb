// Stores a failed call by a guard, a submit and a batch, each on a new pool.

import pg from "pg";
import { defineTask, Rdq } from "rdq";

const CHARGE = defineTask("payments", "charge");
const error = new Error("down");
const open = () => new Rdq(new pg.Pool({ allowExitOnIdle: true }));

await open().guard(CHARGE, {}, () => Promise.reject(error));
await open().submit(CHARGE, {}, { error });
await open().submitMany(CHARGE, [{ payload: {}, error }]);
