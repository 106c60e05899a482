// Stores libsodium's WebAssembly as one character for each byte. The package has it in Base64, which compresses 40 kB worse.

import { readFile } from "node:fs/promises";

/** Matches the call that decodes the Base64 text. */
const DECODER = /\(\w+=>\{for\(var [^"]{0,99}"="[^{}]{0,400}\}\)\("([A-Za-z0-9+/=]{100000,})"\)/;

export const withCompactSodium = {
  name: "sodium-text",
  setup(builder) {
    builder.onLoad({ filter: /libsodium-sumo\.mjs$/ }, async ({ path }) => {
      const source = await readFile(path, "utf8");
      if (!DECODER.test(source)) throw new Error(`${path} stores its WebAssembly in a new way. Update sodium-text.mjs.`);
      const decode = "(text=>{const bytes=new Uint8Array(text.length);for(let at=0;at<text.length;at++)bytes[at]=text.charCodeAt(at);return bytes})";
      return { contents: source.replace(DECODER, (_, base64) => `${decode}(${JSON.stringify(atob(base64))})`) };
    });
  },
};
