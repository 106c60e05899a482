// Builds the portal: node web/portal/build.mjs FOLDER [APPLICATIONS]. What is there stays as long as something goes wrong.
//
// The folder gets the pages as a node serves them: index.html, scripts by the hash of their contents, workers by name, and
// each of them compressed beside it. And it gets all of it as one file, portal.html, to be opened from disk or elsewhere.
// The same sources and packages give the same bytes.

import { build } from "esbuild";
import { createHash } from "node:crypto";
import { mkdir, readFile, readdir, rename, rm, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { brotliCompress, constants, gzip } from "node:zlib";
import { applicationsIn } from "./applications.mjs";
import { bundlesFor } from "./bundles.mjs";
import { withBundledCodecs } from "./dicom-codecs.ts";
import { withoutIconLibraries } from "./icon-libraries.mjs";
import { withCompactSodium } from "./sodium-text.mjs";

/** Brotli saves a sixth more than gzip, but is slow. These limits select the bundles, and leave out the viewers. */
const [BROTLI_BYTES_MIN, BROTLI_BYTES_MAX] = [50_000, 700_000];
const here = import.meta.dirname;
const folder = resolve(process.argv[2]);
const made = `${folder}.new`;

const { plugin, workers: theirs } = await applicationsIn(resolve(process.argv[3] ?? join(here, "..", "..", "src", "consilium", "applications"))).catch((error) => {
  console.error(error.message);
  process.exit(1);
});
const common = { bundle: true, format: "esm", minify: true, target: "es2024", charset: "utf8", legalComments: "none",
  logLevel: "warning", absWorkingDir: here, plugins: [plugin, withoutIconLibraries, withBundledCodecs((path) => readFile(path, "utf8"))],
  loader: { ".pfb": "binary", ".wasm": "binary" },
  alias: { "consilium-web": join(here, "..") }, nodePaths: [join(here, "..", "node_modules")], external: ["crypto", "fs", "path", "module", "url", "node:*"] };
const own = (await readdir(join(here, "workers"))).sort().map((name) => `workers/${name}`);
const workers = [...own.map((file) => ({ in: join(here, file), out: file.slice(0, -3) })), ...theirs];

async function served() {
  const scripts = { ...common, entryPoints: [{ in: "main.ts", out: "main" }, ...workers], outdir: made };
  const bundles = await bundlesFor(scripts, workers.map((worker) => worker.in));
  await build({ ...scripts, entryPoints: [...scripts.entryPoints, { in: "style.css", out: "style" }],
    plugins: [...common.plugins, bundles, withCompactSodium], splitting: true, chunkNames: "parts/[hash]" });
  // The demo's page is bundled alone, so that it does not change how the portal's scripts are split.
  await build({ ...common, entryPoints: [{ in: "demo/roles-page.ts", out: "demo" }], outdir: made });
  await writeFile(join(made, "demo.html"), await readFile(join(here, "demo", "demo.html")));
  // The service worker and the emergency card must run from a cache, without the portal's other scripts.
  await build({ ...common, format: "iife", outdir: made,
    entryPoints: [{ in: "offline/service-worker.ts", out: "service-worker" }, { in: "offline/card-page.ts", out: "emergency-card" }] });
  for (const name of await readdir(join(here, "offline", "static"))) await writeFile(join(made, name), await readFile(join(here, "offline", "static", name)));
  for (const name of ["icon.svg", "index.html"]) await writeFile(join(made, name), await readFile(join(here, name)));
  for (const file of await readdir(made, { recursive: true, withFileTypes: true })) {
    const path = join(file.parentPath, file.name);
    if (!file.isFile()) continue;
    const content = await readFile(path);
    await writeFile(`${path}.gz`, await promisify(gzip)(content, { level: 9 }));
    if (content.length < BROTLI_BYTES_MIN || content.length > BROTLI_BYTES_MAX) continue;
    await writeFile(`${path}.br`, await promisify(brotliCompress)(content, { params: { [constants.BROTLI_PARAM_QUALITY]: 10 } }));
  }
}

async function single() {
  const bundle = async (entry, format = common.format) => {
    const { outputFiles: [{ text }] } = await build({ ...common, format, entryPoints: [entry], write: false, outdir: made });
    return text.replaceAll("<!--", "\\x3C!--").trim();
  };
  const [script, style] = [await bundle("main.ts"), await bundle("style.css")];
  const hashed = (text) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
  const policy = ["default-src 'none'", `script-src ${hashed(script)} 'wasm-unsafe-eval'`, `style-src ${hashed(style)}`, "img-src data:",
    "worker-src blob:", "connect-src https: wss: http://localhost:* ws://localhost:* http://127.0.0.1:* ws://127.0.0.1:*",
    "base-uri 'none'", "form-action 'none'"].join("; ");
  const parts = [`<meta http-equiv="Content-Security-Policy" content="${policy}">`, '<meta id="one-file">', `<style>${style}</style>`];
  for (const worker of workers) {
    parts.push(`<script type="text/plain" id="worker-${worker.out.slice(8)}">${await bundle(worker.in, "iife")}</script>`);
  }
  parts.push(`<script type="module">${script}</script>`);
  const page = (await readFile(join(here, "index.html"), "utf8"))
    .replace(/ *<(link|script)[^>]*>(<\/script>)?\n/g, "")
    .replace(/ *<title>/, (title) => `${parts.join("\n")}\n${title}`);
  await writeFile(join(made, "portal.html"), page);
}

await rm(made, { recursive: true, force: true });
await mkdir(made, { recursive: true });
await served();
await single();
await rm(folder, { recursive: true, force: true });
await rename(made, folder);
