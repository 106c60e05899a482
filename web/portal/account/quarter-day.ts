// The end of a guardianship, which is midnight UTC. West of Greenwich, a local date would name the day before.

import { recordedDay } from "../parts/language.js";

export const quarterDay = (timeMs: number): string => recordedDay(new Date(timeMs).toISOString());
