// Reads a day as the portal does, in a browser at the place that is named: the record on standard input, what it found on
// standard output.
import "../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

globalThis.localStorage ??= /** @type {any} */ ({ getItem: () => null });
process.env.TZ = process.argv[2];
const { clockOf, dayOf } = await import("../portal/day.js");

const day = dayOf(readFileSync(0));
const clocks = day && day.measured.map((one) => one.series[0].points.map(({ ms }) => clockOf(day.offsets, ms)));
process.stdout.write(JSON.stringify(day && { ...day, clocks }));
