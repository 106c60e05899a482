// Calls a CDS Hooks service with Medplum's client. Standard input has the gateway's URL, a token and a request.
const { readFileSync } = require("node:fs");
const { MedplumClient } = require("@medplum/core");

async function main({ baseUrl, accessToken, request }) {
  const client = new MedplumClient({ baseUrl, accessToken });
  const { services } = await client.getCdsServices();
  const { id } = services.find((service) => service.hook === request.hook);
  process.stdout.write(JSON.stringify(await client.callCdsService(id, request)));
}

main(JSON.parse(readFileSync(0, "utf8")));
