// Finds RTF and HTML in a result's text fields, which the portal shows as files instead of as markup.
// `formats/file_types.py` recognises the same formats on the server.

import { objects, text, type Json } from "./elements.ts";
import { isContained, type Located } from "./references.ts";
import type { ChartRecord } from "./types.ts";

const FIELDS = ["valueString", "conclusion"];
const HTML = /^(?:<\?xml[^>]*>\s*)?<(?:!doctype html|html|body|div|p)(?:>|\s[^<>]*>)/i;
const RTF_START = "{\\rtf";

export interface FormattedText { contentType: string; content: string }

function formattedText(field: unknown): FormattedText | null {
  const content = text(field);
  if (HTML.test(content)) return { contentType: "text/html; charset=utf-8", content };
  if (!content.includes(RTF_START)) return null;
  // One document holds all parts of the field, including any plain text around them. RTF itself has only ASCII.
  const ascii = content.replace(/[\u0080-\uffff]/g, (character) => `{\\uc1\\u${character.charCodeAt(0)}?}`);
  return { contentType: "application/rtf", content: `${RTF_START}1 ${ascii}}` };
}

/** Returns the formatted texts in a resource's value, conclusion, components and notes. */
export const formattedTexts = (resource: Json): FormattedText[] => [
  ...FIELDS.map((name) => resource[name]), ...objects(resource.component).map((component) => component.valueString), ...objects(resource.note).map((note) => note.text),
].flatMap((field) => formattedText(field) ?? []);

/** Returns a resource in which `notice` replaces each of those texts. */
export function withoutMarkup<R extends ChartRecord>(located: Located<R>, notice: string): Located<R> {
  const { record, resource } = located;
  if (!formattedTexts(resource).length) return located;
  const replaced = (holder: Json, names: string[]): Json =>
    ({ ...holder, ...Object.fromEntries(names.filter((name) => formattedText(holder[name])).map((name) => [name, notice])) });
  const plain = {
    ...replaced(resource, FIELDS),
    ...(resource.component ? { component: objects(resource.component).map((component) => replaced(component, FIELDS)) } : {}),
    ...(resource.note ? { note: objects(resource.note).map((note) => replaced(note, ["text"])) } : {}),
  };
  return { record: isContained(located) ? record : { ...record, resource: plain }, resource: plain };
}
