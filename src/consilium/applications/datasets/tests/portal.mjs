// Reads a list of consents as JSON, and prints whether the portal sees a consent to research at "north".
import "../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

globalThis.localStorage ??= /** @type {any} */ ({ getItem: () => null });
globalThis.document ??= /** @type {any} */ ({ documentElement: {}, createTreeWalker: () => ({}) });
const { permitsResearch } = await import("../portal/payouts.ts");

process.stdout.write(JSON.stringify(permitsResearch(JSON.parse(readFileSync(0, "utf8")), "north", "general")));
