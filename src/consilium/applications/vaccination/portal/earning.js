// Somebody earns by a vaccination, with their certificate (offers.py).

import { keyOf } from "consilium-web/client/carrying.js";
import { require } from "consilium-web/client/refused.js";
import { isCertificate, read } from "./certificate.js";

/** @param {string | Uint8Array} given a file, or what a scanner read */
export async function earningKey(given) {
  const bytes = typeof given === "string" ? new TextEncoder().encode(given) : given;
  if (!isCertificate(bytes)) return null;
  const { secret } = await read(bytes);
  require(secret, "vaccination.shown_only");
  return keyOf(secret);
}
