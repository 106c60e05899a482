// Prints the lists on standard input as the portal would send them to a pharmacy.
import { readFileSync } from "node:fs";
import { withinLimits } from "../../src/consilium/applications/prescription/portal/shared-lists.ts";

console.log(JSON.stringify(withinLimits(JSON.parse(readFileSync(0, "utf8")))));
