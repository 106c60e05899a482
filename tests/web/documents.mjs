// Decodes the files on standard input as the document viewer does, and prints their text and notices.
import { readFileSync } from "node:fs";
import { decodeText, formatOf, mediaTypeOf } from "../../web/portal/records/documents/format.ts";
import { readRtf } from "../../web/portal/records/documents/rtf.ts";

function decode([contentType, hex]) {
  const bytes = new Uint8Array(Buffer.from(hex, "hex"));
  const format = formatOf(mediaTypeOf(contentType, bytes));
  if (format !== "rtf") {
    const { text, isGuessed } = decodeText(bytes, contentType);
    return { format, text, notices: isGuessed ? ["charset"] : [] };
  }
  const { paragraphs, notices } = readRtf(bytes);
  const marked = ({ text, marks }) => (marks.length ? `<${marks.join()}:${text}>` : text);
  const text = paragraphs.map(({ runs, direction }) => (direction === "rtl" ? "<rtl>" : "") + runs.map(marked).join("")).join("\n");
  return { format, text, notices: notices.filter((notice) => notice !== "layout") };
}

console.log(JSON.stringify(JSON.parse(readFileSync(0, "utf8")).map(decode)));
