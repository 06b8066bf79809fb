// Completes dist/ after the compiler.
import { copyFileSync, writeFileSync } from "node:fs";

// npm packs no links.
copyFileSync("rdq.sql", "dist/rdq.sql");
// Jest loads only CommonJS, unless it is set up otherwise.
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
