// The facts that a browser finds in trials: of each list of versions on standard input.
import "../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

const { facts } = await import("../portal/facts.js");
console.log(JSON.stringify(JSON.parse(readFileSync(0, "utf8")).map(facts)));
