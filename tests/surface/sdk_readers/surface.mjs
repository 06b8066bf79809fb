// Prints a fact for each name that the package in the given folder exports.
// It runs in a folder that has the dependencies of the package's linters.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

const ts = createRequire(join(process.cwd(), "package.json"))("typescript");
const folder = process.argv[2];
const entries = Object.entries(JSON.parse(readFileSync(join(folder, "package.json"))).exports).map(([path, files]) => [
  join("rdq", path),
  join(folder, files.default.replace("dist", "src").replace(/js$/, "ts")),
]);
const program = ts.createProgram(
  entries.map(([, file]) => file),
  { module: ts.ModuleKind.NodeNext, noLib: true },
);
const checker = program.getTypeChecker();

const say = (subject, claim) => console.log(`${subject}: ${claim.replace(/\s+/g, " ")}`);
// Each member of a union is a fact of its own, so that a union may grow.
const kinds = (type) => (!type ? [] : ts.isUnionTypeNode(type) ? type.types : [type]).map((each) => each.getText());

function describe(name, node) {
  say(name, "exists");
  for (const kind of kinds(node.type)) say(name, `${node.parameters ? "returns" : "may be"} ${kind}`);
  for (const base of node.heritageClauses?.flatMap((clause) => clause.types) ?? [])
    say(name, `extends ${base.getText()}`);
  node.parameters?.forEach((parameter, place) => {
    for (const kind of kinds(parameter.type)) say(`${name}(${place + 1})`, `accepts ${kind}`);
    if (!parameter.questionToken && !parameter.initializer) say(name, `requires argument ${place + 1}`);
  });
  for (const member of node.members ?? []) {
    const own = member.name?.getText() ?? "new";
    if (own.startsWith("#") || ts.getCombinedModifierFlags(member) & ts.ModifierFlags.Private) continue;
    describe(`${name}.${own}`, member);
    // Callers write these objects; they only read the others.
    if (/(Options|NewTask|Logger|Queryable)$/.test(name) && !member.questionToken) say(name, `requires ${own}`);
  }
}

for (const [module, file] of entries) {
  for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)))) {
    const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    for (const declaration of symbol.declarations ?? []) describe(`${module} ${exported.name}`, declaration);
  }
}
