// Verifies health cards with npm's kill-the-clipboard. It reads {iss, file, qrCodes} on standard input, and loads the
// keys and revocation lists from the test's own gateway.
const { readFileSync } = require("node:fs");
const { Directory, SHCReader } = require("kill-the-clipboard");

async function verdict(reading) {
  try {
    return await (await reading).asBundle();
  } catch (error) {
    return error.message;
  }
}

(async () => {
  const { iss, file, qrCodes } = JSON.parse(readFileSync(0, "utf8"));
  const reader = new SHCReader({ issuerDirectory: await Directory.fromURLs([iss]) });
  console.log(JSON.stringify([await verdict(reader.fromFileContent(file)), await verdict(reader.fromQRNumeric(qrCodes))]));
})();
