// Prints OpenRPC's meta-schema, and the meta-schema of JSON Schema to which it refers.
import { createRequire } from "node:module";

const require = createRequire(new URL("../../web/package.json", import.meta.url));
const { openrpcDocument } = require("@open-rpc/meta-schema");
console.log(JSON.stringify([openrpcDocument, require("@json-schema-tools/meta-schema/schema.json")]));
