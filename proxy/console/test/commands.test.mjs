// The commands that the console shows use only the words and flags that the program's help lists.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import ts from "typescript";
import { BINARY } from "./harness/cluster.mjs";

const root = fileURLToPath(new URL("..", import.meta.url));
const config = ts.readConfigFile(`${root}tsconfig.json`, ts.sys.readFile).config;
const { fileNames, options } = ts.parseJsonConfigFileContent(config, ts.sys, root);
const program = ts.createProgram(fileNames, options);
const checker = program.getTypeChecker();

const alternatives = (type) => (type.isUnion() ? type.types : [type]);

/** The texts that an expression can have. A part that is known only at run time is empty. */
function textsOf(node) {
  if (ts.isConditionalExpression(node)) return [node.whenTrue, node.whenFalse].flatMap(textsOf);
  if (!ts.isTemplateExpression(node)) {
    return alternatives(checker.getTypeAtLocation(node)).map((type) => (type.isStringLiteral() ? type.value : ""));
  }
  let texts = [node.head.text];
  for (const { expression, literal } of node.templateSpans) {
    texts = texts.flatMap((start) => textsOf(expression).map((part) => start + part + literal.text));
  }
  return texts;
}

function flagsOf(node) {
  const properties = alternatives(checker.getTypeAtLocation(node)).flatMap((type) => type.getProperties());
  return properties.map(({ name }) => (name.length === 1 ? `-${name}` : `--${name}`));
}

/** The commands of the calls of `ferromq()`, and those that stand in a text. */
function commandsIn(node, found = []) {
  if (ts.isCallExpression(node) && node.expression.getText() === "ferromq") {
    const [command, , flags] = node.arguments;
    found.push(...textsOf(command).map((text) => [text, ...(flags ? flagsOf(flags) : [])].join(" ")));
  } else if (ts.isStringLiteralLike(node) || ts.isTemplateExpression(node)) {
    for (const text of ts.isTemplateExpression(node) ? textsOf(node) : [node.text]) {
      found.push(...Array.from(text.matchAll(/\bferromq ([a-z][\w =./*-]*)/g), ([, command]) => command));
    }
  }
  ts.forEachChild(node, (child) => void commandsIn(child, found));
  return found;
}

const pages = new Map();

function help(path) {
  const key = path.join(" ");
  if (!pages.has(key)) pages.set(key, execFileSync(BINARY, [...path, "--help"], { encoding: "utf8" }));
  return pages.get(key);
}

/** The first word of a command that the help does not list. */
function unlisted(command) {
  const words = command.split(" ").filter(Boolean);
  const path = [];
  for (const word of words) {
    if (!/^Usage: .*COMMAND/m.test(help(path)) || word.startsWith("-")) break;
    if (!new RegExp(`^ {2}${word}\\b(?!-)`, "m").test(help(path))) return word;
    path.push(word);
    // The words that follow are those of mqadmin.
    if (word === "admin") return undefined;
  }
  const flags = words.filter((word) => /^--?[a-z]/.test(word));
  return flags.find((flag) => !new RegExp(`^ +(-\\w, )?${flag}\\b(?!-)`, "m").test(help(path)));
}

test("the console shows no hidden or unknown command or flag", () => {
  const sources = program.getSourceFiles().filter(({ fileName }) => fileName.startsWith(`${root}src/`));
  const commands = new Set(sources.flatMap((source) => commandsIn(source)));
  assert.ok(commands.size > 100, `only ${commands.size} commands were found`);
  assert.deepEqual(["bus create", "rule create --topic"].map(unlisted), ["bus", "--topic"]);

  const faults = [...commands].filter(unlisted).map((command) => `${unlisted(command)} in: ${command}`);
  assert.deepEqual(faults, []);
});
