// Replaces Argon2id in the portal's `unlock` worker with SHA-256, because key stretching is slow by design.
// The key still depends on the passphrase, the salt and the cost. Every other task goes to the real worker.

globalThis.Worker = new Proxy(Worker, {
  construct(RealWorker, [url, options]) {
    if (url !== "workers/unlock.js") return new RealWorker(url, options);
    let worker = null;
    return {
      terminate: () => worker?.terminate(),
      async postMessage(message) {
        if (message.do === "stretch") {
          const input = JSON.stringify([message.passphrase.normalize("NFC"), [...message.salt], message.cost]);
          const key = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(input));
          this.onmessage({ data: { answer: new Uint8Array(key) } });
        } else {
          worker = Object.assign(new RealWorker(url, options), { onmessage: this.onmessage, onerror: this.onerror });
          worker.postMessage(message);
        }
      },
    };
  },
});
