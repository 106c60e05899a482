// What applications bring to the portal, each in its folder `applications/<name>/portal`: found, and named nowhere.
//
//   index.js        its areas (areas.js)             consilium:applications   all of them, by their applications' names
//   style.css       its styles, if it has any        consilium:styles         all of them
//   workers/*.js    what takes long there            task("<name>-<worker>", …)
//
// Scripts import the portal's own as `consilium-web/portal/parts/page.js`, and the packages of web/package.json.

import { existsSync } from "node:fs";
import { readFile, readdir, realpath } from "node:fs/promises";
import { basename, join } from "node:path";

const FILES = { areas: "index.js", styles: "style.css" };

/** @param {string} root the folder of all applications */
export async function applicationsIn(root) {
  const folders = existsSync(root) ? await readdir(root, { withFileTypes: true }) : [];
  const found = folders.filter((one) => one.isDirectory() && existsSync(join(root, one.name, "portal"))).map((one) => one.name).sort();
  const path = (name, file) => join(root, name, "portal", file);
  const broken = found.find((name) => !existsSync(path(name, FILES.areas)));
  if (broken) throw new Error(`the application ${broken} has a folder portal without ${FILES.areas}`);

  const workers = [];
  for (const name of found.filter((one) => existsSync(path(one, "workers")))) {
    for (const file of (await readdir(path(name, "workers"))).sort()) {
      // An installed application's folder is a symbolic link, and esbuild knows a module by its real path.
      workers.push({ in: await realpath(path(name, join("workers", file))), out: `workers/${name}-${file.slice(0, -3)}` });
    }
  }
  const areas = found.map((name, at) => `import a${at} from ${JSON.stringify(path(name, FILES.areas))};`);
  const listed = found.map((name, at) => `{ name: ${JSON.stringify(name)}, areas: a${at} }`);
  const styles = found.map((name) => path(name, FILES.styles)).filter(existsSync);
  const contents = {
    "consilium:applications": { contents: `${areas.join("\n")}\nexport default [${listed.join(", ")}];`, loader: "js" },
    "consilium:styles": { contents: styles.map((one) => `@import ${JSON.stringify(one)};`).join("\n"), loader: "css" },
  };
  const plugin = {
    name: "applications",
    setup(builder) {
      builder.onResolve({ filter: /^consilium:/ }, ({ path }) => ({ path, namespace: "applications" }));
      builder.onLoad({ filter: /client[\\/](shapes|refusals)\.js$/ }, async ({ path }) => {
        const generated = join(root, basename(path));
        return existsSync(generated) ? { contents: await readFile(generated, "utf8"), loader: "js" } : undefined;
      });
      builder.onLoad({ filter: /.*/, namespace: "applications" }, ({ path }) => ({ ...contents[path], resolveDir: root }));
    },
  };
  return { plugin, workers };
}
