// Runs the portal's own reading of certificates on what a test hands over, as JSON on standard input. Bytes are hexadecimal.
import "../../../../../tests/web/resolving.mjs";
import { readFileSync } from "node:fs";

const { loadSodium } = await import("consilium-web/client/sodium.js");
const { fromHex, toHex } = await import("consilium-web/msgpack.js");
const { readGenesis } = await import("consilium-web/receipt.js");
const { check, pictures, read, readPictures, show, written } = await import("../portal/certificate.js");
const { earningKey } = await import("../portal/earning.js");
await loadSodium();

const { file, texts, names, genesis } = JSON.parse(readFileSync(0, "utf8"));
try {
  let certificate = texts ? await readPictures(texts.join("\n")) : await read(fromHex(file));
  if (names) certificate = show(certificate, names);
  const checked = await check(certificate, await readGenesis(genesis));
  const earns = file ? (await earningKey(fromHex(file))).signingKey : "";
  console.log(JSON.stringify({ checked, earns, file: toHex(written(certificate)), pictures: await pictures(certificate) }));
} catch (error) {
  console.log(JSON.stringify({ code: error.code, missing: error.missing }));
}
