"""Recognise one substance under two names, as `web/clinical/substance-names.ts` does.

For example, "Warfarin Sodium 5 MG Oral Tablet" and "Coumadin 3 mg" have the same key. A combination, a gel and a
modified-release form each have their own, because a patient can stop one and continue the other. A word that this
module does not know stays in the key, so a doubt gives two lines and never hides a medicine.

Drug tables are not consulted, because a patient's device has none and must show the same list. `scripts/docs` copies
the tables below to the browser. They are model-labelled, and no pharmacist has reviewed them.
"""

from __future__ import annotations

import re
from collections import Counter
from functools import lru_cache
from typing import Final

from consilium.formats.clinical.records import AnyRecord, fold
from consilium.formats.fhir.display import recorded_name, select
from consilium.formats.fhir.values import parts, text

CACHED_NAMES_MAX: Final = 4_096
NAME_CHARS_MAX: Final = 300

FORMS: Final = {
    "eye": "eye ophthalmic augentropfen augensalbe",
    "ear": "ear otic ohrentropfen",
    "nose": "nasal nasenspray",
    "inhaled": "inhaler inhalation inhalant inhaled dosieraerosol",
    "patch": "patch patches transdermal pflaster",
    "skin": "topical cream ointment gel lotion creme salbe",
    "slow": "extended prolonged modified sustained retard retardtabletten retardkapseln er xr xl sr mr",
}
"""The words for the forms that get a line of their own."""
ALSO_INJECTED: Final = (
    "aripiprazole buprenorphine dexamethasone diazepam flupentixol fluphenazine furosemide haloperidol hydrocortisone "
    "hydromorphone levetiracetam lorazepam methylprednisolone morphine olanzapine oxycodone paliperidone prednisolone "
    "risperidone sumatriptan vancomycin zuclopenthixol"
)
"""The substances whose injection gets a line of its own, because a patient can have it in addition to tablets."""
VAGUE_NAMES: Final = "insulin vitamin study trial compound compounded rezeptur"
"""The words that identify no substance on their own."""
FILLERS: Final = (
    "mg mcg ug \u03bcg g ml l iu ie u unt unit units meq mmol microgram micrograms milligram milligrams hr actuat dose "
    "metered oral po tablet tablets tab tabs tbl tablette tabletten filmtablette filmtabletten film coated capsule "
    "capsules cap caps kapseln hartkapseln solution suspension drops tropfen chewable dispersible gastro resistant "
    "enteric delayed release injection injectable prefilled syringe pen injector product substance containing only "
    "ratiopharm hexal stada sandoz teva mylan zentiva aristo pharma abz medication medicine drug unknown other"
)
MINERALS: Final = "sodium potassium calcium magnesium natrium kalium"
SALTS: Final = (
    "hydrochloride hydrochlorid hcl hydrobromide besylate besilate maleate mesylate mesilate fumarate succinate "
    "succinat tartrate bitartrate sulfate sulphate bisulfate oxalate cilexetil etexilate hyclate monohydrate trihydrate"
)
SYNONYMS: Final = (
    "aciclovir=zovirax; alendronate=alendronic acid,alendronsaure,fosamax; allopurinol=zyloprim,zyloric; "
    "alprazolam=xanax; amiodarone=cordarone,pacerone; amlodipine=norvasc,istin; amoxicillin=amoxil; apixaban=eliquis; "
    "aspirin=acetylsalicylic acid,acetylsalicylsaure,ass; atenolol=tenormin; atorvastatin=lipitor,sortis; "
    "azithromycin=zithromax; bisoprolol=concor; bupropion=wellbutrin; candesartan=atacand; carbamazepine=tegretol; "
    "carvedilol=coreg; cefalexin=keflex; celecoxib=celebrex; cetirizine=zyrtec; ciprofloxacin=cipro,ciprobay; "
    "citalopram=celexa,cipramil; clarithromycin=biaxin,klacid; clonazepam=klonopin,rivotril; clopidogrel=plavix; "
    "colecalciferol=cholecalciferol,vitamin d3; dabigatran=pradaxa; dapagliflozin=farxiga,forxiga; diazepam=valium; "
    "diclofenac=voltaren,voltarol; digoxin=lanoxin; diltiazem=cardizem; donepezil=aricept; duloxetine=cymbalta; "
    "edoxaban=lixiana,savaysa; empagliflozin=jardiance; enalapril=vasotec; enoxaparin=lovenox,clexane; "
    "epinephrine=adrenaline,adrenalin; escitalopram=lexapro,cipralex; esomeprazole=nexium; ezetimibe=zetia,ezetrol; "
    "fluconazole=diflucan; fluoxetine=prozac; folic acid=folsaure; furosemide=frusemide,lasix; gabapentin=neurontin; "
    "glibenclamide=glyburide; glimepiride=amaryl; hydrochlorothiazide=hctz,hct; ibuprofen=advil,motrin,nurofen,brufen; "
    "insulin aspart=novolog,novorapid; insulin glargine=lantus; insulin lispro=humalog; lamotrigine=lamictal; "
    "levetiracetam=keppra; levothyroxine=l-thyroxine,l-thyroxin,synthroid,euthyrox,levoxyl; "
    "lisinopril=zestril,prinivil; loratadine=claritin; lorazepam=ativan; losartan=cozaar; mesalazine=mesalamine; "
    "metamizole=dipyrone,novaminsulfon,novalgin; metformin=glucophage,siofor; methotrexate=mtx; "
    "metoprolol=lopressor,toprol,beloc; montelukast=singulair; naproxen=aleve,naprosyn; "
    "nitroglycerin=glyceryl trinitrate; olanzapine=zyprexa; omeprazole=prilosec,losec; pantoprazole=protonix,pantozol; "
    "paracetamol=acetaminophen,tylenol,panadol; paroxetine=paxil,seroxat; pethidine=meperidine; "
    "phenprocoumon=marcumar,falithrom; phenytoin=dilantin; pravastatin=pravachol; pregabalin=lyrica; "
    "quetiapine=seroquel; ramipril=altace,delix,tritace; rifampicin=rifampin; risperidone=risperdal; "
    "rivaroxaban=xarelto; rosuvastatin=crestor; salbutamol=albuterol,ventolin; semaglutide=ozempic; sertraline=zoloft; "
    "simvastatin=zocor; sitagliptin=januvia; spironolactone=aldactone; tamsulosin=flomax; "
    "ticagrelor=brilinta,brilique; torasemide=torsemide; tramadol=ultram,tramal; "
    "valproate=valproic acid,sodium valproate,valproinsaure; valsartan=diovan; venlafaxine=effexor; "
    "warfarin=coumadin,jantoven,marevan; zolpidem=ambien,stilnox"
)
"""Other names of single substances. Decision support's vocabulary will not do, because it also lists combinations."""

_SUBSTANCE_BY_NAME: Final = {
    name: row.partition("=")[0] for row in SYNONYMS.split("; ") for name in row.partition("=")[2].split(",")
}
_SYNONYM: Final = re.compile(rf"\b(?:{'|'.join(_SUBSTANCE_BY_NAME)})\b")
_FORM_BY_WORD: Final = {word: form for form, words in FORMS.items() for word in words.split()}
_IGNORED_WORDS: Final = frozenset((*FILLERS.split(), *_FORM_BY_WORD))
_MINERALS: Final = frozenset(MINERALS.split())
_SALTS: Final = _MINERALS.union(SALTS.split())
_WORD: Final = re.compile(r"[^\W\d_][^\W_]*")
_NUMBERED_NAME: Final = re.compile(r"\b(vitamin [bk]|omega|factor|faktor)[ -](?=\d)")
_SEPARATOR: Final = re.compile(r"[/+,;&(]|\b(?:and|with|und|mit)\b")
_BRAND: Final = re.compile(r"\[[^\]]*\]$")
_INSULIN_MIXTURE: Final = re.compile(r"\b(?:25/75|75/25|30/70|70/30|50/50)\b")
_INJECTION: Final = re.compile(r"inject|syringe")
_PARENTHESES: Final = re.compile(r"\([^()]*\)")
_ATC_CODE: Final = re.compile(r"/atc\|")
_ATC_CLASS: Final = re.compile(r"/atc\|.{1,5}$")


def medication_keys(record: AnyRecord) -> set[str]:
    """Return a record's codes, names and substance. Records that share one of them are about one medicine."""
    keys = record.keys
    if record.is_prohibition or not keys or not any(map(recorded_name, record.concepts)):
        return keys
    own_key = substance_key(record.name)
    form, _, substances = own_key.partition(":")
    codings = [
        (f"{text(coding.get('system'))}|{text(coding.get('code'))}", text(coding.get("display")))
        for concept in record.concepts
        for coding in parts(select(concept, "coding"))
    ]
    keys -= _broad_codes({code for code, _ in codings}, record.name)
    # An ATC code is the same for morphine's modified-release tablets and its drops.
    keys = {f"{form}:{key}" if form and _ATC_CODE.search(key) else key for key in keys}
    displays = (display for code, display in codings if not _ATC_CLASS.search(code))
    coded_keys = set(map(substance_key, displays)) - {"", own_key}
    # The code of a brand such as "Corvo 5 mg" can name its substance. Several names can be a combination's ingredients.
    if substances and " " not in substances and len(coded_keys) == 1:
        keys |= {key for key in coded_keys if key.startswith(f"{form}:")}
    return (keys | {own_key}) - {""}


def _broad_codes(codes: set[str], name: str) -> set[str]:
    """Return the codes that another medicine may have too.

    These are an ATC class, and several codes of one system on a combination or a special form, because some EHRs list
    each ingredient's code beside the product's.
    """
    form, _, substances = substance_key(_PARENTHESES.sub(" ", name)).partition(":")
    counts_by_system = Counter(code.partition("|")[0] for code in codes)
    return {
        code
        for code in codes
        if _ATC_CLASS.search(code)
        or ((form or " " in substances) and counts_by_system[code.partition("|")[0]] > 1)
    }


def substance_key(name: str) -> str:
    """Return the form and the substances that a name states, such as `skin:diclofenac`, or an empty string."""
    return _key_of(name) if len(name) <= NAME_CHARS_MAX else ""


@lru_cache(maxsize=CACHED_NAMES_MAX)
def _key_of(name: str) -> str:
    name = _SYNONYM.sub(lambda match: _SUBSTANCE_BY_NAME[match[0]], _BRAND.sub("", fold(name)))
    substances = {"mix"} if "insulin" in name and _INSULIN_MIXTURE.search(name) else set[str]()
    for part in _SEPARATOR.split(_NUMBERED_NAME.sub(r"\1", name)):
        words = [word for word in _WORD.findall(part) if word not in _IGNORED_WORDS]
        if words and words[0] not in _MINERALS and words[0] != "vitamin":
            words[1:] = [word for word in words[1:] if word not in _SALTS]
        substances.update(map(_spelling, words))
    stated_forms = set(map(_FORM_BY_WORD.get, _WORD.findall(name)))
    form = next((form for form in FORMS if form in stated_forms), "")
    if substances.issubset(map(_spelling, VAGUE_NAMES.split())):
        return ""
    if _INJECTION.search(name) and not substances.isdisjoint(map(_spelling, ALSO_INJECTED.split())):
        form = "injected"
    return f"{form}:{' '.join(sorted(substances))}"


def _spelling(word: str) -> str:
    """Make the English and German spellings equal, such as those of amlodipine and Amlodipin."""
    return re.sub(r"(?<=....)e$", "", word.replace("ph", "f").replace("th", "t").replace("y", "i"))
