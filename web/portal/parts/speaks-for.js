// The patients whom the user represents as a guardian or delegate.

import { isRepresentative, loadRelations } from "../family/relations.ts";

/** @param {import("../../client/session.js").Session} session @returns {Promise<string[]>} the patients' ids */
export const speaksFor = async (session) => (await loadRelations(session)).filter(({ roles }) => isRepresentative(roles)).map(({ patient }) => patient);
