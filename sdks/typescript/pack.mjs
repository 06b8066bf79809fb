// Completes dist/ after the compiler.
import { readFileSync, writeFileSync } from "node:fs";

// The script is a module, because a bundler would leave a file behind.
const script = JSON.stringify(readFileSync("../go/rdq.sql", "utf8"));
writeFileSync("dist/script.js", `export const script = ${script};\n`);
writeFileSync("dist/cjs/script.js", `exports.script = ${script};\n`);
// Jest loads only CommonJS, unless it is set up otherwise.
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
