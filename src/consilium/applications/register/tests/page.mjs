// What the page says of trials, without a browser: the texts in its templates, of the trials on standard input.
import "../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

globalThis.localStorage = { getItem: () => null, setItem() {} };
await import("lit"); // it does without a document where there is none
globalThis.document = { documentElement: {} };
globalThis.location = { origin: "http://node", href: "http://node/", search: "", hash: "" };
const { addTexts } = await import("consilium-web/portal/parts/language.js");
const { texts } = await import("../portal/everybody.js");
addTexts(texts);
await import("../portal/trials.js");

const drawn = (part) => {
  if (Array.isArray(part)) return part.map(drawn).join("");
  if (part?.strings) return part.strings.map((text, at) => text + drawn(part.values[at] ?? "")).join("");
  return ["number", "string"].includes(typeof part) ? String(part) : "";
};
const page = new (customElements.get("cs-trials"))();
page.found = JSON.parse(readFileSync(0, "utf8"));
console.log(drawn(page.view()));
