// Which pages there are, and for whom: patients, those who work at an institution, and everybody, logged in or not. An
// area is a module with its `pages`, in the order of the navigation, and their `texts` in every language. Applications
// bring areas of their own (`applications/<name>/portal/index.js`); their pages stand behind these, where the network runs
// the application.
//
// A page is an element, loaded when somebody first goes there. Its words begin with its name: "<name>.nav" in the
// navigation, "<name>.title" and "<name>.lead" above it.

/**
 * @typedef {"patient" | "staff" | "everybody"} Who
 * @typedef {{name: string, element: string, load: () => Promise<unknown>, isOwn?: boolean, isHidden?: boolean, isOffline?: boolean,
 *   replacement?: (shift: import("./shift/shift.js").Shift, path: string[]) => Promise<string | null>,
 *   formerName?: string, isMain?: boolean, isSecondary?: boolean, parent?: string, children?: Listed[], shortcuts?: string[],
 *   group?: string, application?: string, section?: string, isFor?: (session: import("../client/session.js").Session, shift?: import("./shift/shift.js").Shift) => Promise<boolean>}} Listed `isHidden`: not in the
 *   navigation, other pages lead there. `isOwn`: about who is logged in, also where they speak for others. `isOffline`: opens without
 *   a node, then with no session. `isFor`: whether somebody gets it at all. `group`: the menu entry that the page shares with others (menu.ts).
 *   `formerName`: an old address that still opens the page.
 *   `replacement`: the element to show instead, if the path names something that does not exist. The fields from `isMain` to `shortcuts`
 *   are for a patient's pages (patient/README.md).
 * @typedef {{pages: Listed[], texts?: Record<string, Record<string, any>>}} Area `texts` are left out where they are among the shell's
 *   (`texts/`), or come with the pages themselves
 * @typedef {Partial<Record<Who, () => Promise<Area>>>} Areas
 */

/** Which rules the network runs now, by name. @param {import("../client/session.js").Session} session @returns {Promise<Set<string>>} */
export async function running(session) {
  const { value, timeMs } = await session.stateAt("rules");
  const due = [...(value?.past ?? []), ...(value?.waiting.filter((one) => one.is_accepted && one.is_equipped) ?? [])]
    .filter((one) => one.from_ms <= timeMs && one.is_due !== false);
  const versions = new Map(due.map((one) => [one.name, one.version])); // the newest of each comes last
  return new Set([...versions].flatMap(([name, version]) => (version ? [name] : [])));
}
