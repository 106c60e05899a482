// Prints what the portal reads from each text on standard input as SMART Health Cards.
import { readFileSync } from "node:fs";
import { readCards } from "../../web/portal/uploads/health-card.ts";

console.log(JSON.stringify(await Promise.all(JSON.parse(readFileSync(0, "utf8")).map(readCards))));
