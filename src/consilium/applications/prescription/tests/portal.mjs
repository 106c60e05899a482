// Runs the portal's own reading of slips on what a test hands over, as JSON on standard input. Bytes are hexadecimal.
import "../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

const { loadSodium } = await import("consilium-web/client/sodium.js");
const { fromHex, toHex } = await import("consilium-web/msgpack.js");
const { Slip, readSlip } = await import("../portal/slip.js");
const { openNote, openText } = await import("../portal/document.js");
const { counted } = await import("../portal/amounts.js");
const { saidOf } = await import("../portal/finding.js");
await loadSodium();

const about = (slip) => ({ code: slip.code, view: slip.view.code, key: slip.key, document: toHex(slip.documentKey),
  names: [0, 1, 300].map((number) => slip.name(number)), places: [0, 7].map((number) => slip.place(number)) });
const acts = {
  dosage: ({ bundle, request }) => saidOf({ prescription: { bundle: new TextEncoder().encode(JSON.stringify(bundle)), request } }).dosage,
  about: ({ secret }) => about(new Slip(fromHex(secret))),
  read: ({ codes }) => codes.map((code) => {
    try {
      const slip = readSlip(code);
      return [slip.isView, toHex(slip.secret)];
    } catch (error) {
      return `${error.code}: ${error.detail}`;
    }
  }),
  async open({ code, text, note, chain_id, state }) {
    const slip = readSlip(code);
    const found = await openText(slip.documentKey, fromHex(text), chain_id);
    const entries = await openNote(slip.documentKey, fromHex(note), chain_id, slip.key);
    const { medicine, written, products, amount } = found.prescription;
    return { medicine, written, products, amount, isSigned: found.isSigned, doctor: found.doctor, until: found.limits.untilMs,
      entries: entries.map((one) => [one.act, one.pharmacy, one.amount]), ...counted(state, found.limits, entries, slip.documentKey) };
  },
};

const { do: act, ...given } = JSON.parse(readFileSync(0, "utf8"));
console.log(JSON.stringify(await acts[act](given)));
