// CSV (RFC 4180) for spreadsheet programs, in which text stays text.

/** A number is written as a number. Use a string for codes and identifiers. */
export type CsvValue = string | number | null | undefined;

/** Spreadsheet programs read the file as UTF-8 only if it begins with a byte order mark. */
const BYTE_ORDER_MARK = "\uFEFF";
const FORMULA = /^[\t\r\n]|^\s*[=+\-@＝＋－＠]/u;
/** A delivered dataset has only text cells. A negative measurement in it is no formula, and must stay a number. */
const NEGATIVE_NUMBER = /^-(0|[1-9]\d{0,10})(\.\d+)?$/;
/** Codes that a spreadsheet would change by reading them as numbers: leading zeros, many digits, or an exponent. */
const NUMBER_LIKE = /^\s*(0\d+(\.\d+)?|\d{12,}|\d+(\.\d+)?e[+-]?\d+)\s*$/i;

function csvField(value: CsvValue): string {
  if (value === null || value === undefined) return "";
  if (typeof value === "number") return String(value);
  const text = (FORMULA.test(value) && !NEGATIVE_NUMBER.test(value)) || NUMBER_LIKE.test(value) ? `'${value}` : value;
  return `"${text.replaceAll('"', '""')}"`;
}

/** Returns the file's text. An apostrophe precedes text that a spreadsheet would run as a formula or change into a number. */
export const toCsv = (rows: CsvValue[][]): string => BYTE_ORDER_MARK + rows.map((row) => `${row.map(csvField).join(",")}\r\n`).join("");
