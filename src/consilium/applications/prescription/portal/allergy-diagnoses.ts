// Recognises an allergy that a hospital has recorded as a diagnosis, such as "Allergy status to penicillin" (Z88.0).

const REACTION = /anaphyla|adverse (?:drug )?(?:reaction|effect)|allergic reaction|angio-?(?:o?e|ö)dem|stevens.johnson|drug eruption/i;
const ALLERGY = /allerg(?:y|ie)|allergic to|hypersensitivity(?! pneumonitis)|(?<!(?:glucose|exercise|cold|heat|orthostatic) )intoleran|unverträglich/i;
const DENIAL = /^(?:no|keine?)\b/i;
const DRUG_ALLERGY_CODE = /icd-?10.*\|(?:Z88|T88\.?6)|\/sct\|(?:416098002|91936005)$/i;

export const hasDrugAllergyCode = (codes: string[][]): boolean => codes.some((coding) => DRUG_ALLERGY_CODE.test(coding.join("|")));

/** A reaction such as anaphylaxis still counts after the episode has ended. */
export function isAllergyDiagnosis(name: string, codes: string[][], hasEnded: boolean): boolean {
  return !DENIAL.test(name) && (REACTION.test(name) || (!hasEnded && (ALLERGY.test(name) || hasDrugAllergyCode(codes))));
}
