// Collects the files of a resource, including narrative that the structured data does not repeat.

import { bundled } from "./bundles.ts";
import { list, object, objects, select, text, type Json } from "./elements.ts";
import { formattedTexts } from "./markup.ts";
import { isContained, typeOf, type Located } from "./references.ts";
import { attachmentSize, fileFacts } from "./stored-files.ts";
import type { Context } from "./titles.ts";
import type { Attachment } from "./types.ts";

const PATHS = ["content.attachment", "presentedForm", "photo", "sourceAttachment", "payload.contentAttachment"];
const SECTION_DEPTH_MAX = 12;

/** Returns the Attachment elements of a resource. */
export const attachmentElements = (resource: Json): Json[] =>
  objects(typeOf(resource) === "Media" ? resource.content : PATHS.flatMap((path) => select(resource, path)));

function sectionsHtml(parent: Json, depth: number): string {
  return depth > SECTION_DEPTH_MAX ? "" : objects(parent.section).map((section) => {
    const heading = text(section.title).replaceAll("&", "&amp;").replaceAll("<", "&lt;");
    return `<h2>${heading}</h2>${text(object(section.text).div)}${sectionsHtml(section, depth + 1)}`;
  }).join("");
}

const base64 = (content: string) => btoa(Array.from(new TextEncoder().encode(content), (byte) => String.fromCharCode(byte)).join(""));

/** Returns false only if `attachmentsOf` finds nothing. It does not need the resource's description. */
export const mayHaveAttachments = (resource: Json): boolean =>
  ["Binary", "Bundle"].includes(typeOf(resource)) || Boolean(resource.text || resource.section) || attachmentElements(resource).length > 0
  || formattedTexts(resource).length > 0;

export function attachmentsOf(context: Context, { record, resource }: Located, isNamed: boolean): Attachment[] {
  const elements = typeOf(resource) === "Binary" && (text(resource.data) || fileFacts(resource).source) ? [resource] : attachmentElements(resource);
  const files = elements.map((element): Attachment => {
    const target = context.references.resolve(record, element.url);
    const binary = target && typeOf(target.resource) === "Binary" ? target.resource : {};
    const [data, url] = [text(element.data) || text(binary.data), text(element.url)];
    const facts = fileFacts(element === resource ? resource : binary);
    const storedAt = data ? "" : facts.source || (url.startsWith(`Binary/${record.recordId}.`) ? url : "");
    return {
      title: text(element.title),
      contentType: text(element.contentType) || text(binary.contentType),
      ...(data && { data }),
      ...(storedAt && { storedAt }),
      ...((storedAt || facts.size) && { size: facts.size ?? attachmentSize(element) }),
      ...(url && { url }),
      ...(target && !isContained(target) && { recordId: target.record.recordId }),
    };
  });
  for (const { contentType, content } of formattedTexts(resource)) files.push({ title: context.language.phrase("narrative"), contentType, data: base64(content) });
  const narrated = bundled(resource, "Composition")[0] ?? resource;
  const narrative = object(narrated.text);
  const addsContent = list(narrated.section).length || !isNamed || narrative.status === "additional" || narrative.status === "extensions";
  const html = addsContent ? text(narrative.div) + sectionsHtml(narrated, 0) : "";
  return html ? [...files, { title: context.language.phrase("narrative"), contentType: "text/html; charset=utf-8", data: base64(html) }] : files;
}
