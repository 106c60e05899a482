// Prints the portal's lists, and whether each passphrase on standard input is common.
import { readFileSync } from "node:fs";
import { RUNS, WORDS, isCommon } from "../../web/portal/common-passphrases.ts";

console.log(JSON.stringify([WORDS, RUNS, JSON.parse(readFileSync(0, "utf8")).map(isCommon)]));
