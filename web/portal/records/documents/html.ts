// Displays an HTML document without running or loading anything from it.
//
// The browser never parses the document. parse5 does, and this module copies the harmless elements, attributes and styles
// into a sandboxed frame that allows no scripts and has its own content security policy.

import { type DefaultTreeAdapterTypes as Tree, parse } from "parse5";
import type { Notice } from "./format.ts";

const words = (list: string) => new Set(list.split(" "));
const ELEMENTS = words("abbr address article aside b bdi bdo big blockquote br caption center cite code col colgroup dd del dfn div dl dt em " +
  "figcaption figure font h1 h2 h3 h4 h5 h6 hr i ins kbd li mark ol p pre q rp rt ruby s samp section small span strike strong sub sup table " +
  "tbody td tfoot th thead tr tt u ul var wbr");
const BLOCKS = words("body details fieldset footer form header legend main nav summary");
const ATTRIBUTES = words("align bgcolor border class color colspan dir id lang reversed rowspan scope span start title type valign value");
/** Nothing here can load a resource, hide text, or place one text over another. */
const STYLES = /^(color|background-color|direction|unicode-bidi|font-(style|weight|variant-caps)|text-(align|decoration-(line|style))|vertical-align|white-space-collapse|list-style-type|border-(collapse|(top|right|bottom|left)-(color|style|width))|padding-(top|right|bottom|left))$/;
const ACTIVE = words("applet audio canvas embed frame frameset iframe object script video");
const IGNORED = words("base link meta style template title");
const EMBEDDED_IMAGE = /^data:image\/(png|jpe?g|gif|webp|bmp|avif|svg\+xml)[;,]/i;
/** Deeper elements are flattened, because browsers fail on very deep trees. */
const DEPTH_MAX = 200;
const FRAME = `<!doctype html><meta http-equiv="Content-Security-Policy" content="default-src 'none'; img-src data:">`;
const PAPER = `html { color: #111; background: #fff; color-scheme: light; font: 16px/1.5 system-ui, sans-serif; }
  body { margin: 0; padding: 1rem; overflow-wrap: break-word; } img { max-width: 100%; } pre { white-space: pre-wrap; }
  table { border-collapse: collapse; } td, th { padding: 0.2rem 0.5rem; }
  :is(p, li, td, th, dd, dt, h1, h2, h3, h4, pre, div):not([dir], [dir] *) { unicode-bidi: plaintext; }`;

/** Renders a document into `container`, and returns what was left out. */
export async function showHtml(container: HTMLElement, text: string, title: string): Promise<Notice[]> {
  const frame = document.createElement("iframe");
  // Without "allow-scripts", the same origin only lets this page fill and measure the frame.
  frame.setAttribute("sandbox", "allow-same-origin");
  Object.assign(frame, { title, srcdoc: FRAME });
  const loaded = new Promise((resolve) => frame.addEventListener("load", resolve, { once: true }));
  container.replaceChildren(frame);
  await loaded;
  const page = frame.contentDocument!;
  const { notices, styles } = copyDocument(parse(text, { scriptingEnabled: false }), page);
  const sheet = new (frame.contentWindow as Window & typeof globalThis).CSSStyleSheet();
  sheet.replaceSync(PAPER + safeRules(styles));
  page.adoptedStyleSheets = [sheet];
  // The frame takes the height of its content, so that no text is out of sight.
  const fit = () => {
    const scrollBar = Math.max(0, frame.clientHeight - page.documentElement.clientHeight);
    frame.style.height = `${Math.ceil(page.body.getBoundingClientRect().height) + scrollBar}px`;
  };
  fit();
  page.addEventListener("load", fit, true);
  new ResizeObserver(() => requestAnimationFrame(fit)).observe(container);
  return [...notices];
}

function copyDocument(root: Tree.Document, page: Document): { notices: Set<Notice>; styles: string } {
  const notices = new Set<Notice>();
  let styles = "";
  const pending: [Tree.ChildNode, HTMLElement, number][] = root.childNodes.toReversed().map((node) => [node, page.body, 0]);
  for (let next = pending.pop(); next; next = pending.pop()) {
    const [node, parent, depth] = next;
    if ("value" in node) parent.append(node.value);
    if (!("tagName" in node)) continue;
    if (node.tagName === "style") styles += node.childNodes.map((child) => ("value" in child ? child.value : "")).join("");
    if (ACTIVE.has(node.tagName)) notices.add("active");
    if (node.tagName === "svg") notices.add("pictures");
    // The content of the other active elements is their fallback text.
    if (IGNORED.has(node.tagName) || node.tagName === "script" || node.tagName === "iframe") continue;
    const copy = depth < DEPTH_MAX ? parent.appendChild(copyElement(node, page, notices)) : parent;
    const options = node.childNodes.filter((child) => "tagName" in child && attribute(child, "selected") !== undefined);
    for (const child of (node.tagName === "select" ? options : node.childNodes).toReversed()) pending.push([child, copy, depth + 1]);
  }
  return { notices, styles };
}

const attribute = (node: Tree.Element, name: string) => node.attrs.find((one) => one.name === name)?.value;

function copyElement(node: Tree.Element, page: Document, notices: Set<Notice>): HTMLElement {
  const { tagName } = node;
  if (tagName === "img" && EMBEDDED_IMAGE.test(attribute(node, "src") ?? "")) {
    return Object.assign(page.createElement("img"), { src: attribute(node, "src"), alt: attribute(node, "alt") ?? "" });
  }
  const copy = page.createElement(ELEMENTS.has(tagName) ? tagName : BLOCKS.has(tagName) || tagName === "html" ? "div" : "span");
  for (const { name, value } of node.attrs) if (ATTRIBUTES.has(name)) copy.setAttribute(name, value);
  const style = attribute(node, "style");
  if (/symbol|dings/i.test(`${attribute(node, "face")} ${/font-family[^;]*/i.exec(style ?? "")}`)) notices.add("charset");
  if (style) copy.style.cssText = safeDeclarations(Object.assign(document.createElement("span").style, { cssText: style }));
  if (tagName === "img") {
    notices.add("remote");
    copy.append(`[${attribute(node, "alt") || "…"}]`);
  } else if (tagName === "input") {
    const type = attribute(node, "type")?.toLowerCase();
    if (type === "checkbox" || type === "radio") copy.append(attribute(node, "checked") === undefined ? "☐" : "☑");
    else if (type !== "hidden") copy.append(attribute(node, "value") ?? "");
  }
  return copy;
}

function safeDeclarations(style: CSSStyleDeclaration): string {
  const safe = [...style].filter((name) => STYLES.test(name)).map((name) => `${name}: ${style.getPropertyValue(name)};`);
  return safe.filter((declaration) => !/var\(|url\(/i.test(declaration)).join("");
}

/** A constructed style sheet parses CSS without applying it or loading anything. */
function safeRules(css: string): string {
  const sheet = new CSSStyleSheet();
  sheet.replaceSync(css.replace(/@import/gi, "@ignored"));
  const rules = [...sheet.cssRules].filter((rule) => rule instanceof CSSStyleRule);
  return rules.map((rule) => `${rule.selectorText} { ${safeDeclarations(rule.style)} }`).join("\n");
}
