// Extracts the text of an RTF file, with the formatting that can change its meaning (Rich Text Format Specification 1.9.1).

import type { Notice } from "./format.ts";

export interface Run {
  text: string;
  /** HTML element names, such as "b" and "sup". */
  marks: string[];
}

export interface Paragraph {
  runs: Run[];
  direction: "rtl" | "auto";
}

interface GroupState {
  destination: "text" | "fonts" | "skipped";
  marks: string[];
  font: number;
  /** How many fallback characters follow a Unicode escape. */
  fallbackLength: number;
  direction: Paragraph["direction"];
}

const TOKEN = /\\([a-zA-Z]{1,32})(-?\d{1,10})? ?|\\'([0-9a-fA-F]{2})|\\([^])|([{}])|([^\\{}\r\n]+)|[\r\n]+/y;
const SKIPPED = new Set(["colortbl", "stylesheet", "info", "fldinst", "listtable", "listoverridetable", "revtbl", "objdata", "sp", "xe", "tc"]);
/** These optional destinations contain text for the reader. The others contain settings. */
const OPTIONAL_TEXT = new Set(["annotation", "footnote", "shpinst", "shptxt", "shppict", "do", "dptxbxtext"]);
const CHARACTERS = new Map(Object.entries({ line: "\n", tab: "\t", cell: "\t", nestcell: "\t", emdash: "—", endash: "–", bullet: "•", lquote: "‘",
  rquote: "’", ldblquote: "“", rdblquote: "”", emspace: " ", enspace: " ", qmspace: " ", ltrmark: "\u200e", rtlmark: "\u200f", zwj: "\u200d",
  zwnj: "\u200c", footnote: " ", annotation: " ", "~": "\u00a0", _: "\u2011", "\\": "\\", "{": "{", "}": "}" }));
const BREAKS = new Set(["par", "row", "nestrow", "sect", "page", "\n", "\r"]);
const MARKS = new Map(Object.entries({ b: "b", i: "i", ul: "u", strike: "s", striked: "s", deleted: "s", super: "sup", up: "sup", sub: "sub", dn: "sub" }));
const CODE_PAGES = new Map([[932, "shift_jis"], [936, "gbk"], [949, "euc-kr"], [950, "big5"], [866, "ibm866"], [10000, "macintosh"], [65001, "utf-8"]]);
const SYMBOL_PAGE = 42;
const FONT_PAGES = new Map([[0, 1252], [2, SYMBOL_PAGE], [77, 10000], [128, 932], [129, 949], [134, 936], [136, 950], [161, 1253], [162, 1254],
  [163, 1258], [177, 1255], [178, 1256], [186, 1257], [204, 1251], [222, 874], [238, 1250]]);
/** In the Symbol font, "mg" means "μg". */
const SYMBOLS = new Map([
  ...[..."abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"].map((letter, at): [number, string] =>
    [letter.charCodeAt(0), "αβχδεφγηιϕκλμνοπθρστυϖωξψζΑΒΧΔΕΦΓΗΙϑΚΛΜΝΟΠΘΡΣΤΥςΩΞΨΖ"[at]]),
  ...[..." !#%&()+,-./0123456789:;<=>?[]_{|}\xb0\xb1"].map((same): [number, string] => [same.charCodeAt(0), same]),
  ...[..."\xa3\xab\xac\xad\xae\xaf\xb3\xb4\xb7\xb8\xb9\xbb"].map((code, at): [number, string] => [code.charCodeAt(0), "≤↔←↑→↓≥×•÷≠≈"[at]]),
]);
const PRIVATE_SYMBOLS = 0xf000;

class RtfReader {
  readonly paragraphs: Paragraph[] = [];
  readonly notices = new Set<Notice>(["layout"]);
  readonly #stack: GroupState[] = [];
  readonly #fontPages = new Map<number, number>();
  /** Symbol fonts other than Symbol, such as Wingdings. */
  readonly #pictureFonts = new Set<number>();
  #state: GroupState = { destination: "text", marks: [], font: -1, fallbackLength: 1, direction: "auto" };
  #runs: Run[] = [];
  #bytes: number[] = [];
  #codePage = 1252;
  #defaultFont = -1;
  #toSkip = 0;
  #isOptional = false;

  read(source: string): void {
    const token = new RegExp(TOKEN);
    for (let match = token.exec(source); match; match = token.exec(source)) {
      const [, word, parameter, hex, symbol, brace, text] = match;
      if (hex) this.#addByte(parseInt(hex, 16));
      else if (text && this.#state.destination === "text") for (const character of text) this.#addByte(character.charCodeAt(0));
      else if (text && this.#state.destination === "fonts" && /dings/i.test(text)) this.#pictureFonts.add(this.#state.font);
      else if (word === "bin") token.lastIndex += Math.max(0, Number(parameter ?? 0));
      else if (word ?? symbol) this.#control(word ?? symbol, parameter === undefined ? undefined : Number(parameter));
      else if (brace) this.#group(brace);
    }
    this.#flush();
    if (this.#runs.length > 0) this.#endParagraph();
    if (this.#stack.length > 0) this.notices.add("damaged");
  }

  #group(brace: string): void {
    this.#flush();
    this.#toSkip = 0;
    if (brace === "{") this.#stack.push({ ...this.#state });
    else this.#state = this.#stack.pop() ?? this.#state;
  }

  #control(word: string, parameter?: number): void {
    this.#flush();
    const state = this.#state;
    const isOptional = this.#isOptional;
    this.#isOptional = word === "*";
    if (state.destination === "skipped") return;
    if (word === "pict" || word === "object") this.notices.add("pictures");
    if (word === "pict" || SKIPPED.has(word) || (isOptional && !OPTIONAL_TEXT.has(word))) state.destination = "skipped";
    else if (word === "fonttbl") state.destination = "fonts";
    else if (word === "f") state.font = parameter ?? 0;
    else if (word === "fcharset") this.#fontPages.set(state.font, FONT_PAGES.get(parameter ?? 0) ?? this.#codePage);
    else if (state.destination === "text") this.#format(word, parameter);
  }

  #format(word: string, parameter?: number): void {
    const state = this.#state;
    const mark = MARKS.get(word);
    const without = (...marks: string[]) => state.marks.filter((one) => !marks.includes(one));
    if (mark) state.marks = parameter === 0 ? without(mark) : [...without(mark), mark];
    else if (word === "nosupersub") state.marks = without("sup", "sub");
    else if (word === "ulnone") state.marks = without("u");
    else if (word === "plain") [state.marks, state.font] = [[], -1];
    else if (word === "rtlpar") state.direction = "rtl";
    else if (word === "ltrpar" || word === "pard") state.direction = "auto";
    else if (word === "deff") this.#defaultFont = parameter ?? 0;
    else if (word === "ansicpg") this.#codePage = parameter ?? this.#codePage;
    else if (word === "mac" || word === "pc" || word === "pca") this.#codePage = { mac: 10000, pc: 437, pca: 850 }[word];
    else if (word === "uc") state.fallbackLength = parameter ?? 1;
    else if (word === "u") this.#addUnicode((parameter ?? 0) & 0xffff);
    else if (BREAKS.has(word)) this.#endParagraph();
    else this.#addText(CHARACTERS.get(word) ?? "");
  }

  #addUnicode(code: number): void {
    const isSymbol = code >= PRIVATE_SYMBOLS && code < PRIVATE_SYMBOLS + 256;
    this.#addText(isSymbol ? this.#symbol(code - PRIVATE_SYMBOLS) : String.fromCharCode(code));
    this.#toSkip = this.#state.fallbackLength;
  }

  #addByte(byte: number): void {
    if (this.#toSkip > 0) this.#toSkip--;
    else if (this.#state.destination === "text") this.#bytes.push(byte);
  }

  #symbol(code: number): string {
    const character = this.#pictureFonts.has(this.#state.font) && code !== 32 ? undefined : SYMBOLS.get(code);
    if (!character) this.notices.add("charset");
    return character ?? "\ufffd";
  }

  /** Decodes the pending bytes together, because a character may take several. */
  #flush(): void {
    const bytes = this.#bytes;
    if (bytes.length === 0) return;
    this.#bytes = [];
    const page = this.#fontPages.get(this.#state.font < 0 ? this.#defaultFont : this.#state.font) ?? this.#codePage;
    if (page === SYMBOL_PAGE) return this.#addText(bytes.map((byte) => this.#symbol(byte)).join(""));
    try {
      this.#addText(new TextDecoder(CODE_PAGES.get(page) ?? `windows-${page}`, { fatal: true }).decode(Uint8Array.from(bytes)));
    } catch {
      if (bytes.some((byte) => byte > 127)) this.notices.add("charset");
      this.#addText(new TextDecoder("windows-1252").decode(Uint8Array.from(bytes)));
    }
  }

  #addText(text: string): void {
    const last = this.#runs.at(-1);
    if (last?.marks === this.#state.marks) last.text += text;
    else if (text) this.#runs.push({ text, marks: this.#state.marks });
  }

  #endParagraph(): void {
    this.paragraphs.push({ runs: this.#runs, direction: this.#state.direction });
    this.#runs = [];
  }
}

export function readRtf(bytes: Uint8Array): { paragraphs: Paragraph[]; notices: Notice[] } {
  const reader = new RtfReader();
  reader.read(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
  return { paragraphs: reader.paragraphs, notices: [...reader.notices] };
}
