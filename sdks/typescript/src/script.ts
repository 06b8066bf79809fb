import { readFile } from "node:fs/promises";
import folder from "./folder.cjs";

/** Reads the statement that installs or upgrades the schema. It lies beside the ES modules, and above the CommonJS. */
export function script(): Promise<string> {
  return readFile(`${folder()}/rdq.sql`, "utf8").catch(() => readFile(`${folder()}/../rdq.sql`, "utf8"));
}
