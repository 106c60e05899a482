export default { staff: () => import("./staff.ts") };
