// A build plugin that lets dcmjs-imaging load its image decoders from the bundle. The library fetches them through `eval`, which
// the content security policy forbids.

import type { Plugin } from "esbuild";

const LOADER = /static async _getWebAssemblyBytes\(\)\{.*?\}(?=static )/;
const BUNDLED_LOADER = 'static async _getWebAssemblyBytes(){return(await import("./dcmjs-native-codecs.wasm")).default}';

export const withBundledCodecs = (readText: (path: string) => Promise<string>): Plugin => ({
  name: "dicom-codecs",
  setup(builder) {
    builder.onLoad({ filter: /dcmjs-imaging\.min\.js$/ }, async ({ path }) => {
      const source = await readText(path);
      if (!LOADER.test(source)) throw new Error(`${path} loads its decoders in a new way. Update dicom-codecs.ts.`);
      return { contents: source.replace(LOADER, BUNDLED_LOADER) };
    });
  },
});
