// A clinician's images, which the institution's gateway renders (DICOMweb). The browser decodes those that the gateway cannot, such as JPEG-LS.

import { piecesOf } from "../../client/rpc.js";
import type { Json } from "../../clinical/elements.ts";
import { accessionNumber, studyUid } from "../../clinical/imaging.ts";
import type { ClinicianSource } from "../records/clinician-source.ts";
import { localRenderer } from "./decoder.ts";
import type { Instance, StudyImages } from "./images.ts";

type Attributes = Record<string, { Value?: unknown[] } | undefined>;

const TAGS = { series: "0020000E", instance: "00080018", frames: "00280008", rows: "00280010", syntax: "00083002", orientation: "00200020", laterality: "00200062" };
/** The transfer syntaxes of JPEG Lossless and JPEG-LS, for which the gateway has no decoder. */
const LOCALLY_DECODED = /^1\.2\.840\.10008\.1\.2\.4\.(57|70|80|81)$/;
const NOT_ACCEPTABLE = 406;
const NO_CONTENT = 204;

function instanceOf(attributes: Attributes): Instance {
  const value = (name: keyof typeof TAGS) => attributes[TAGS[name]]?.Value?.[0];
  const frames = value("rows") ? Number(value("frames")) || 1 : 0;
  return { series: String(value("series")), uid: String(value("instance")), transferSyntax: String(value("syntax")), frames,
    orientation: attributes[TAGS.orientation]?.Value?.map((direction) => String(direction)[0]).join(""), laterality: value("laterality") as string | undefined };
}

export async function gatewayImages({ shift: { fhir }, patient, purpose }: ClinicianSource, study: Json, signal: AbortSignal): Promise<StudyImages> {
  const get = (path: string, accept: string, query: Record<string, string> = {}, expectedStatuses: number[] = []): Promise<Response> => {
    const address = new URL(`dicomweb/${path}?${new URLSearchParams({ PatientID: patient, ...query })}`, fhir.base);
    return fhir.open(address.href, { Accept: accept, "Purpose-Of-Use": purpose }, signal, expectedStatuses);
  };
  const studyPath = `studies/${encodeURIComponent(studyUid(study))}`;
  const [listing, viewer] = await Promise.all([get(`${studyPath}/instances`, "application/dicom+json"), get("viewer", "application/json")]);
  const placeholders: Record<string, string> = { study: studyUid(study), patient, accession: accessionNumber(study) };
  const { url } = await viewer.json() as { url: string };
  const pathOf = ({ series, uid }: Instance) => `${studyPath}/series/${encodeURIComponent(series)}/instances/${encodeURIComponent(uid)}`;
  const renderLocally = localRenderer(async function* (instance) {
    const response = await get(pathOf(instance), "application/dicom; transfer-syntax=*");
    for await (const piece of piecesOf(response)) yield new Blob([piece as Uint8Array<ArrayBuffer>]);
  }, signal);
  return {
    instances: listing.status === NO_CONTENT ? [] : (await listing.json() as Attributes[]).map(instanceOf),
    viewerUrl: url.replace(/\{(study|patient|accession)\}/g, (_, name: string) => encodeURIComponent(placeholders[name])),
    async render(instance, frame, window) {
      if (LOCALLY_DECODED.test(instance.transferSyntax)) return renderLocally(instance, frame, window);
      const path = `${pathOf(instance)}/frames/${frame + 1}/rendered`;
      const response = await get(path, "image/jpeg", window && { window: `${window[1]},${window[0]},linear` }, [NOT_ACCEPTABLE]);
      return response.ok ? createImageBitmap(await response.blob()) : renderLocally(instance, frame, window);
    },
    archive: () => get(studyPath, "application/zip"),
  };
}
