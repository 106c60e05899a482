// What a browser takes for a registration, and finds in it: of each file on standard input, null or the facts.
import "../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

const { facts } = await import("../portal/facts.js");
const { published } = await import("../portal/published.js");
const found = JSON.parse(readFileSync(0, "utf8")).map(published);
console.log(JSON.stringify(found.map((registration) => registration && facts([{ version: 1, saidMs: 1_700_000_000_000, registration }]))));
