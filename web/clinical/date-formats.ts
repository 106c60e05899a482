// Shares date formats, because creating one takes as long as formatting hundreds of dates with it.

const FORMATS_MAX = 100;
const formats = new Map<string, Intl.DateTimeFormat>();

/** Returns what `new Intl.DateTimeFormat(locale, options)` would create. */
export function dateFormat(locale: string, options: Intl.DateTimeFormatOptions): Intl.DateTimeFormat {
  // A format without a zone keeps the device's zone, which can change.
  if (options.timeZone === undefined) return new Intl.DateTimeFormat(locale, options);
  const key = JSON.stringify([locale, options]);
  const format = formats.get(key) ?? new Intl.DateTimeFormat(locale, options);
  if (formats.size >= FORMATS_MAX) formats.clear();
  formats.set(key, format);
  return format;
}
