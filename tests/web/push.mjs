// Decrypts a Web Push message with http_ece, hands it to the portal's service worker, and prints the notification that it shows.
import { createECDH } from "node:crypto";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const ece = createRequire(new URL("../../web/", import.meta.url))("http_ece");
const { body, privateKey, auth } = JSON.parse(readFileSync(0, "utf8"));
const key = createECDH("prime256v1");
key.setPrivateKey(privateKey, "hex");
const payload = ece.decrypt(Buffer.from(body, "hex"), { version: "aes128gcm", privateKey: key, authSecret: auth }).toString();

const listeners = {};
globalThis.addEventListener = (name, listener) => (listeners[name] = listener);
globalThis.registration = { showNotification: (title, shown) => console.log(JSON.stringify({ payload: JSON.parse(payload), title, ...shown })) };
await import("../../web/portal/offline/service-worker.ts");
listeners.push({ data: { json: () => JSON.parse(payload) }, waitUntil() {} });
