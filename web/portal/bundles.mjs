// Merges the scripts that the portal loads together into two bundles: one for the first view, and one for a login.
//
// esbuild makes a chunk for each set of entry points that share a module, which gives hundreds of tiny files. This plugin
// lets every entry point that uses one module of a bundle reach all of them, so esbuild puts them into the same chunk. A
// bundle names its modules in `require` calls. esbuild therefore wraps them, and each still runs only when it is imported.

import { build } from "esbuild";
import { readFile } from "node:fs/promises";
import { extname, relative, resolve } from "node:path";

/** Besides the areas, a login needs these modules and their imports. */
const LOGIN_MODULES = ["place.ts", "account/login.ts", "chart/patient-pages.ts", "shift/shift.js", "shift/staff-pages.ts", "work/patients.js"];
/** A module that this many entry points use also goes into the login's bundle. */
const SHARED_BY_MIN = 4;
const AREA = /\b(everybody|patient|staff|overview): \(\) => import\("([^"]+)"\)/g;
/** Matches a dynamic import, but not TypeScript's import of a type. */
const DYNAMIC_IMPORT = /(?<!typeof )\bimport\("([^"]+)"\)(?!\.[A-Z])/g;

/** Returns the plugin for a build with these options. `workers` are the paths of the entry points that run without the shell. */
export async function bundlesFor(options, workers) {
  const { metafile: { inputs } } = await build({ ...options, metafile: true, write: false, minify: false, splitting: false });
  const pathOf = (module) => resolve(options.absWorkingDir, module);
  const moduleAt = (path) => relative(options.absWorkingDir, path);
  const dynamicImports = (module) => inputs[module].imports.filter(({ kind, external }) => kind === "dynamic-import" && !external);
  const targetOf = (module, specifier) => dynamicImports(module).find(({ original }) => original === specifier)?.path;
  const reachable = (roots, { withDynamic = false } = {}) => {
    const modules = new Set(roots);
    for (const module of modules) {
      for (const { path, kind, external } of inputs[module].imports) {
        if (!external && (withDynamic || kind !== "dynamic-import")) modules.add(path);
      }
    }
    return modules;
  };

  const areas = { everybody: [], patient: [], staff: [], overview: [] };
  for (const module of ["area-pages.ts", ...inputs["applications:consilium:applications"].imports.map(({ path }) => path)]) {
    for (const [, reader, specifier] of (await readFile(pathOf(module), "utf8")).matchAll(AREA)) {
      const area = targetOf(module, specifier);
      if (area) areas[reader].push(area);
    }
  }

  const inWorkers = reachable(workers.map(moduleAt), { withDynamic: true });
  const targets = new Set(Object.keys(inputs).flatMap(dynamicImports).map(({ path }) => path));
  const entries = new Map([...targets].filter((entry) => !inWorkers.has(entry)).map((entry) => [entry, reachable([entry])]));
  const shared = Object.keys(inputs).filter((module) => [...entries.values()].filter((used) => used.has(module)).length >= SHARED_BY_MIN);
  const first = reachable(["main.ts", ...areas.everybody]);
  const login = reachable([...LOGIN_MODULES, ...areas.patient, ...areas.staff, ...areas.overview, ...shared]).difference(first);

  // esbuild removes the unused function `members`, but follows its `require` calls when it assigns modules to chunks.
  const loader = (module) => `() => require(${JSON.stringify(pathOf(module))})`;
  const members = (modules) => `const members = [${[...modules].filter((module) => module !== "main.ts" && !module.includes(":")).sort().map(loader)}];`;
  const loaded = [...login.intersection(targets)].sort();
  const contents = {
    "bundle:first": members(first),
    "bundle:login": `import "bundle:first"; ${members(login)} export const loaders = [${loaded.map(loader)}];`,
  };

  const importFromBundle = (module) => (call, specifier) => {
    const target = targetOf(module, specifier);
    if (first.has(target)) return `Promise.resolve().then(() => require("${specifier}"))`;
    return login.has(target) ? `import("bundle:login").then(({ loaders }) => loaders[${loaded.indexOf(target)}]())` : call;
  };
  const links = (module) => {
    if (module !== "main.ts" && !entries.has(module)) return "";
    return entries.get(module)?.isDisjointFrom(login) === false ? 'import "bundle:login";' : 'import "bundle:first";';
  };
  return {
    name: "bundles",
    setup(builder) {
      builder.onResolve({ filter: /^bundle:/ }, ({ path }) => ({ path, namespace: "bundles" }));
      builder.onLoad({ filter: /.*/, namespace: "bundles" }, ({ path }) => ({ contents: contents[path], resolveDir: options.absWorkingDir }));
      builder.onLoad({ filter: /\.(js|ts)$/, namespace: "file" }, async ({ path }) => {
        const module = moduleAt(path);
        if (!inputs[module] || inWorkers.has(module) || module.includes("node_modules")) return undefined;
        const source = (await readFile(path, "utf8")).replace(DYNAMIC_IMPORT, importFromBundle(module));
        return { contents: `${source}\n${links(module)}`, loader: extname(path).slice(1) };
      });
    },
  };
}
