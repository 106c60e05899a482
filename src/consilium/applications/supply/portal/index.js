// What the portal shows of packs (web/portal/areas.js).

export default { patient: () => import("./patient.js"), staff: () => import("./staff.ts") };
