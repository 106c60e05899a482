// The patient's portal page for care in another network (web/portal/areas.js).

export default { patient: () => import("./patient.ts") };
