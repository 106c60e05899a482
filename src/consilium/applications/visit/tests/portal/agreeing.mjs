// Runs the pages' own reading of slips and letters on what a test hands over, as JSON on standard input.
import "../../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

const { loadSodium } = await import("consilium-web/client/sodium.js");
const { Wallet } = await import("consilium-web/client/wallet.js");
const { fromHex, toHex } = await import("consilium-web/msgpack.js");
const { earningKey } = await import("../../portal/earning.js");
const { deskOf, readSlip } = await import("../../portal/keys.js");
const { openLetter, sealLetter } = await import("../../portal/letter.js");
await loadSodium();

const { code, sealed, letter, clinic, words, chain, offer } = JSON.parse(readFileSync(0, "utf8"));
const slip = readSlip(code);
console.log(JSON.stringify({
  slip: [slip.code, slip.visit, slip.key.signingKey],
  earns: [earningKey(code).signingKey, earningKey("https://visit.example/#KEPT-1234")],
  desk: deskOf(await Wallet.fromWords(words), chain, offer).signingKey,
  opened: await openLetter(fromHex(sealed), slip),
  sealed: toHex(await sealLetter(letter, slip, clinic)),
}));
