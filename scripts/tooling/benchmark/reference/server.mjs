// The reference that `scripts/bench fhir` measures beside the endpoint: Medplum's router over its repository in memory,
// with no access control, no encryption and no log. It reads resources from a file of NDJSON, and prints where it is.
import { createReadStream } from 'node:fs';
import { createServer } from 'node:http';
import { createInterface } from 'node:readline';

import { getStatus, indexSearchParameterBundle, indexStructureDefinitionBundle } from '@medplum/core';
import { readJson, SEARCH_PARAMETER_BUNDLE_FILES } from '@medplum/definitions';
import { FhirRouter, makeSimpleRequest, MemoryRepository } from '@medplum/fhir-router';

const ROOT = '/fhir';

for (const name of ['types', 'resources']) indexStructureDefinitionBundle(readJson(`fhir/r4/profiles-${name}.json`));
for (const name of SEARCH_PARAMETER_BUNDLE_FILES) indexSearchParameterBundle(readJson(name));

const repository = new MemoryRepository();
await repository.withSeeding(async () => {
  for await (const line of createInterface({ input: createReadStream(process.argv[2]) }))
    await repository.createResource(JSON.parse(line), { assignedId: true }, true);
});

const router = new FhirRouter();
const server = createServer(async (request, response) => {
  const asked = makeSimpleRequest(request.method, request.url.slice(ROOT.length));
  const [outcome, resource] = await router.handleRequest(asked, repository);
  response.writeHead(getStatus(outcome), { 'content-type': 'application/fhir+json' });
  response.end(JSON.stringify(resource ?? outcome));
});
server.keepAliveTimeout = 60_000; // clients keep connections that they do not use for a while
server.listen(0, '127.0.0.1', () => console.log(JSON.stringify({ url: `http://127.0.0.1:${server.address().port}${ROOT}` })));
process.stdin.resume().on('end', () => process.exit(0));
