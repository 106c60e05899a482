// Everything that an application uses. `import { Session, Wallet } from "consilium-web"`.

export { accessLog } from "./access-log.js";
export { chartOf, recordsOf } from "./chart.js";
export { FOREVER, stateKey } from "./codec.js";
export { EVERYTHING, consents, deny, grant, revoke } from "./consents.js";
export { CLASSES, classesOf, deliverShares, enrolment, openCompartments } from "./enrolment.js";
export { erase, erasureCertificate, erasures } from "./erasure.js";
export { removeDevice, reviewGrant, suspendedGrants } from "./lost-keys.ts";
export { notices } from "./notices.js";
export { verifyPack } from "./packs.js";
export { ownReadings } from "./own-readings.js";
export { preferences, setPreferences } from "./preferences.js";
export { dismiss, invitations, invite, linkAt, openLink } from "./guests.js";
export { LARGE, read, stream } from "./reading.js";
export { Refused } from "./refused.js";
export { Rpc } from "./rpc.js";
export { Session } from "./session.js";
export { Socket } from "./socket.js";
export { staffNames } from "./staff.js";
export { Wallet } from "./wallet.js";
export { verifyReceipt } from "../receipt.js";
