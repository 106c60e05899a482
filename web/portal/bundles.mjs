// Merges the scripts that the portal loads together into five bundles: the first view, a patient's *Home*, its less urgent
// tasks, her chart's pages, and the staff's login. Each bundle also loads those before it.
//
// esbuild makes a chunk for each set of entry points that share a module, which gives hundreds of tiny files. This plugin
// lets every entry point that uses one module of a bundle reach all of them, so esbuild puts them into the same chunk. A
// bundle names its modules in `require` calls. esbuild therefore wraps them, and each still runs only when it is imported.

import { build } from "esbuild";
import { readFile } from "node:fs/promises";
import { extname, relative, resolve } from "node:path";

/** Besides the areas and the hooks, *Home* needs these modules and their imports. */
const HOME_MODULES = ["place.ts", "account/login.ts", "account/linked-claims.ts", "patient/home-page.ts"];
const TASK_MODULES = ["export/members.ts", "referrals/model.ts", "family/chart-name.ts", "care-plans/home-cards.ts"];
const STAFF_MODULES = ["shift/shift.js", "shift/staff-pages.ts", "work/patients.js"];
/** A module that this many entry points use also goes into the last bundle. */
const SHARED_BY_MIN = 4;
const AREA = /\b(everybody|patient|staff|overview|appointment|medications): \(\) => import\("([^"]+)"\)/g;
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

  const areas = { everybody: [], patient: [], staff: [], overview: [], appointment: [], medications: [] };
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
  const bundleOf = new Map();
  const roots = [["main.ts", ...areas.everybody], [...HOME_MODULES, ...areas.patient, ...areas.appointment, ...areas.medications],
    [...TASK_MODULES, ...areas.overview], ["chart/patient-pages.ts"], [...STAFF_MODULES, ...areas.staff, ...shared]];
  const bundles = roots.map((modules, index) => {
    const members = [...reachable(modules)].filter((module) => !bundleOf.has(module)).sort();
    for (const module of members) bundleOf.set(module, index);
    return { members, loaded: index ? members.filter((module) => targets.has(module)) : [] };
  });

  // esbuild removes the unused array `members`, but follows its `require` calls when it assigns modules to chunks.
  const loaders = (modules) => modules.filter((module) => module !== "main.ts" && !module.includes(":")).map((module) => `() => require(${JSON.stringify(pathOf(module))})`);
  const contents = Object.fromEntries(bundles.map(({ members, loaded }, index) => [`bundle:${index}`,
    `${index ? `import "bundle:${index - 1}";` : ""} const members = [${loaders(members)}]; export const loaders = [${loaders(loaded)}];`]));

  const importFromBundle = (module) => (call, specifier) => {
    const target = targetOf(module, specifier);
    const index = bundleOf.get(target);
    if (index === undefined) return call;
    return index ? `import("bundle:${index}").then(({ loaders }) => loaders[${bundles[index].loaded.indexOf(target)}]())`
      : `Promise.resolve().then(() => require("${specifier}"))`;
  };
  const links = (module) => {
    if (module !== "main.ts" && !entries.has(module)) return "";
    return `import "bundle:${Math.max(0, ...[...(entries.get(module) ?? [])].map((used) => bundleOf.get(used) ?? 0))}";`;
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
