export default { patient: () => import("./patient.ts"), staff: () => import("./staff.ts") };
