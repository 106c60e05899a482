// What the portal shows of trials (web/portal/areas.js).

export default { everybody: () => import("./everybody.js") };
