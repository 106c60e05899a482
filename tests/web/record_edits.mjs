// Prints the correction form's fields for each resource on standard input, and the patches that correct and withdraw it.
import { readFileSync } from "node:fs";
import { correctionPatch, editableValues, withdrawalPatch } from "../../web/portal/corrections/record-edits.ts";

function edit([resource, textsByPath]) {
  const fields = editableValues(resource);
  const changes = Object.entries(textsByPath).map(([path, text]) => [fields.find((field) => field.path === path), text]);
  return { fields, correction: correctionPatch(resource, changes), withdrawal: withdrawalPatch(resource) };
}

console.log(JSON.stringify(JSON.parse(readFileSync(0, "utf8")).map(edit)));
