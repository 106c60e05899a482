// Passes form values from one staff page to the next. They stay in memory, because an address would end up in the browser's history.

const pending = new WeakMap<object, { page: string; values: Record<string, string> }>();

/** Opens a page whose form starts with these values. */
export function openPrefilled(shift: object, page: string, values: Record<string, string>): void {
  pending.set(shift, { page, values });
  location.hash = `#/${page}`;
}

/** Returns the values that another page has left for this one. A second call returns nothing. */
export function takePrefill(shift: object, page: string): Record<string, string> | undefined {
  const found = pending.get(shift);
  pending.delete(shift);
  return found?.page === page ? found.values : undefined;
}
