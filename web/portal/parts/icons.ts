// The portal's icons, which come from Material Design Icons. Web Awesome would fetch its icons, and the content security
// policy forbids that, so this module supplies both its default library and its system library.

import "@awesome.me/webawesome/dist/components/icon/icon.js";
import { registerIconLibrary } from "@awesome.me/webawesome/dist/components/icon/library.js";
import * as mdi from "@mdi/js";
import { html, type TemplateResult } from "lit";

const PATHS: Record<string, string> = {
  alert: mdi.mdiAlert,
  allergies: mdi.mdiAlertCircleOutline,
  appointments: mdi.mdiCalendarMonthOutline,
  audit: mdi.mdiShieldSearch,
  bills: mdi.mdiReceiptTextOutline,
  cards: mdi.mdiLightbulbOutline,
  caution: mdi.mdiAlertOutline,
  check: mdi.mdiCheck,
  critical: mdi.mdiAlertOctagon,
  deaths: mdi.mdiFileCertificateOutline,
  documents: mdi.mdiFileDocumentOutline,
  emergency: mdi.mdiAlarmLightOutline,
  encounters: mdi.mdiHospitalBuilding,
  expand: mdi.mdiChevronDown,
  "first-aid": mdi.mdiMedicalBag,
  following: mdi.mdiAccountSupervisorOutline,
  handover: mdi.mdiSwapHorizontal,
  home: mdi.mdiHomeOutline,
  hours: mdi.mdiClockOutline,
  inbox: mdi.mdiInboxOutline,
  lock: mdi.mdiLockOutline,
  medicines: mdi.mdiPill,
  menu: mdi.mdiMenu,
  messages: mdi.mdiEmailOutline,
  monitoring: mdi.mdiHeartPulse,
  network: mdi.mdiLan,
  next: mdi.mdiChevronRight,
  patients: mdi.mdiAccountMultipleOutline,
  plans: mdi.mdiClipboardCheckOutline,
  problems: mdi.mdiClipboardPulseOutline,
  reception: mdi.mdiCardAccountDetailsOutline,
  records: mdi.mdiFolderHeartOutline,
  results: mdi.mdiFlaskOutline,
  search: mdi.mdiMagnify,
  services: mdi.mdiViewGridOutline,
  settings: mdi.mdiCogOutline,
  sharing: mdi.mdiShieldAccountOutline,
  signature: mdi.mdiFileSign,
  stock: mdi.mdiPackageVariantClosed,
  success: mdi.mdiCheckCircleOutline,
  summary: mdi.mdiViewDashboardOutline,
  timeline: mdi.mdiHistory,
  vaccinations: mdi.mdiNeedle,
  warning: mdi.mdiAlertCircleOutline,
  // Web Awesome's own components ask for these names.
  "chevron-left": mdi.mdiChevronLeft,
  "chevron-right": mdi.mdiChevronRight,
  ellipsis: mdi.mdiDotsHorizontal,
  xmark: mdi.mdiClose,
};

function draw(svg: SVGElement, host?: { name?: string }): void {
  const path = svg.querySelector("path") ?? svg.appendChild(document.createElementNS("http://www.w3.org/2000/svg", "path"));
  path.setAttribute("d", PATHS[host?.name ?? ""] ?? PATHS.services);
  svg.setAttribute("viewBox", "0 0 24 24");
  svg.setAttribute("fill", "currentColor");
}

// For a sprite sheet, `<wa-icon>` creates the SVG element without a request, and `draw` then fills it.
for (const library of ["default", "system"]) registerIconLibrary(library, { spriteSheet: true, resolver: (name) => `#icon-${name}`, mutator: draw });

/** Renders a decorative icon. An unknown name gives a generic one. */
export const icon = (name: string, slot = ""): TemplateResult => html`<wa-icon name=${name} slot=${slot}></wa-icon>`;
