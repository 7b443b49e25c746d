// Prints the errors that the AsyncAPI parser finds in the given files, and fails if there is one.
const { readFileSync } = require("node:fs");
const { Parser } = require("./target/node_modules/@asyncapi/parser");

// The parser would fetch the target of a reference that leaves the document.
const refuse = (schema) => ({
  schema,
  order: 1,
  read(uri) {
    console.log(`a reference leaves the document: ${uri}`);
    process.exit(1);
  },
});

async function main() {
  const parser = new Parser({ __unstable: { resolver: { resolvers: ["file", "http", "https"].map(refuse) } } });
  for (const file of process.argv.slice(2)) {
    const { document, diagnostics } = await parser.parse(readFileSync(file, "utf8"));
    const errors = diagnostics.filter(({ severity }) => severity === 0);
    for (const { path, message } of errors) console.log(`${file}: ${path.join("/")}: ${message}`);
    if (!document || errors.length > 0) process.exitCode = 1;
    else console.log(`${file}: ${document.allMessages().length} messages`);
  }
}

main();
