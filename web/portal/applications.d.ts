// What the build finds (applications.mjs), in the order of names.
declare module "consilium:applications" {
  type EarningKey = import("../client/carrying.js").ThingKey | null;
  /** What an application's `index.js` exports: its areas, its hooks, and its part in rewards (`parts/earning.js`). */
  type Contributions = import("./areas.js").Areas & import("./parts/hooks.ts").HookLoaders & {
    rewards?: string;
    earning?: () => Promise<{ earningKey: (given: string | Uint8Array) => EarningKey | Promise<EarningKey> }>;
    chart?: () => Promise<import("./chart/extensions.ts").ChartModule>;
  };
  const applications: { name: string; areas: Contributions }[];
  export default applications;
}
