// Validates the OpenAPI document on standard input against the specification's schema, and writes the result.

const { readFileSync } = require("node:fs");
const { Validator } = require("@seriousme/openapi-schema-validator");

new Validator().validate(JSON.parse(readFileSync(0, "utf8"))).then((result) => process.stdout.write(JSON.stringify(result)));
