// Finds RTF and HTML in a result's text fields, which the portal shows as files instead of as markup.
// `formats/file_types.py` recognises the same formats on the server.

import { objects, text, type Json } from "./elements.ts";
import { isContained, type Located } from "./references.ts";
import type { ChartRecord } from "./types.ts";

const FIELDS = ["valueString", "conclusion"];
const HTML = /^(?:<\?xml[^>]*>\s*)?<(?:!doctype html|html|body|div|p)(?:>|\s[^<>]*>)/i;
const HTML_TYPE = "text/html; charset=utf-8";
const TAG_NAMES = "a|b|big|blockquote|body|br|caption|center|code|col|colgroup|dd|del|div|dl|dt|em|font|h[1-6]|head|hr|html|i|img" +
  "|ins|li|mark|meta|ol|p|pre|s|small|span|strike|strong|style|sub|sup|table|tbody|td|tfoot|th|thead|tr|tt|u|ul";
const AFTER_BRACKET = String.raw`(/?)(${TAG_NAMES})(?:\s+[\w:-]+\s*=[^<>]*|\s*/?)>`;
const TAG = new RegExp(`<${AFTER_BRACKET}`, "gi");
const LITERAL_BRACKET = new RegExp(`<(?!${AFTER_BRACKET})`, "gi");
const RTF_START = "{\\rtf";

export interface FormattedText { contentType: string; content: string }

/** Returns whether a text has `<br>`, or a known tag that is closed later. `a<b` and `<normal>` are plain text. */
function hasHtmlFragment(content: string): boolean {
  const openedNames = new Set<string>();
  for (const [, slash, tagName] of content.matchAll(TAG)) {
    const name = tagName.toLowerCase();
    if (name === "br" || (slash && openedNames.has(name))) return true;
    if (!slash) openedNames.add(name);
  }
  return false;
}

/** Keeps a fragment's line breaks, and any text such as `<normal>` that an HTML parser would drop. */
const fragmentAsHtml = (content: string): string => `<div style="white-space: pre-line">${content.replace(LITERAL_BRACKET, "&lt;")}</div>`;

function formattedText(field: unknown): FormattedText | null {
  const content = text(field);
  if (HTML.test(content)) return { contentType: HTML_TYPE, content };
  if (!content.includes(RTF_START)) return hasHtmlFragment(content) ? { contentType: HTML_TYPE, content: fragmentAsHtml(content) } : null;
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
