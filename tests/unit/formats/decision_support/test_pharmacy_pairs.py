"""Everyday pairs of a chart entry and an order get the answer that a hospital pharmacist expects."""

import pytest

from tests.unit.formats.decision_support.examples import allergy, check, kinds, phenotype, taken

ALLERGY, CROSS_REACTION, DUPLICATE = "critical allergy", "warning allergy", "warning duplicate"
GENE, NORMAL_GENE = "warning gene", "info gene"
CHECKED, NOT_CHECKED = "info no-alerts", "warning not-checked"

PAIRS = [
    (allergy("Aspirin"), "Ketorolac 30 mg injection", ALLERGY),
    (allergy("Tazocin"), "Flucloxacillin 1 g", ALLERGY),
    (allergy("Cephalexin"), "Amoxicillin 500 mg", CROSS_REACTION),
    (allergy("Sulpha drugs"), "Co-trimoxazole 960 mg", ALLERGY),
    (allergy("Frusemide"), "Furosemide 40 mg", ALLERGY),
    (allergy("Noradrenaline"), "Norepinephrine 4 mg", ALLERGY),
    (allergy("Morphine"), "Diamorphine 5 mg", ALLERGY),
    (allergy("Oxybuprocaine"), "Tetracaine eye drops", ALLERGY),
    (allergy("Procaine"), "Penicillin G procaine 600000 units", ALLERGY),
    (allergy("Theophylline"), "Dimenhydrinate 50 mg", CROSS_REACTION),
    (allergy("Peanut", category=["food"]), "Metformin 500 mg", CHECKED),
    (allergy("Insulin"), "Insulin glargine 100 units/ml", ALLERGY),
    (allergy("Tetracaine"), "Benzonatate 100 mg", CROSS_REACTION),
    (allergy("Amphotericin B"), "Nystatin oral suspension", CROSS_REACTION),
    (allergy("Clotrimazole"), "Metronidazole 400 mg", CROSS_REACTION),
    (allergy("Isoniazid"), "Paracetamol 1 g", CHECKED),
    (allergy("Sulfa"), "Morphine sulfate 10 mg", CHECKED),
    (allergy("Shellfish", category=["food"]), "Amiodarone 200 mg", CHECKED),
    (allergy("Statins"), "Nystatin oral suspension", CHECKED),
    (allergy("Penicillin"), "Gentamicin 80 mg", CHECKED),
    (allergy("Iron"), "Ferrous sulfate 200 mg", ALLERGY),
    (allergy("Anticonvulsants"), "Levetiracetam 500 mg", ALLERGY),
    (allergy("Diuretics"), "Furosemide 40 mg", ALLERGY),
    (allergy("Neuroleptics"), "Haloperidol 5 mg", ALLERGY),
    (allergy("Metoclopramide"), "Prochlorperazine 5 mg", CROSS_REACTION),
    (allergy("Hydrochlorothiazide"), "Sotalol 80 mg", CHECKED),
    (allergy("Rash with amoxicillin, and vancomycin"), "Teicoplanin 400 mg", ALLERGY),
    (allergy("Penicillin - anaphylaxis. Also codeine"), "Co-codamol 30/500", ALLERGY),
    (allergy("Penicillin 1998 Zorblax"), "Metformin 500 mg", NOT_CHECKED),
    (allergy("Zestril"), "Ramipril 5 mg", ALLERGY),
    (allergy("Paracetamol"), "Norco 5/325", ALLERGY),
    (allergy("Clavulanic acid"), "Co-amoxiclav 625 mg", ALLERGY),
    (allergy("Ibuprofen"), "Paracetamol 500 mg c/ Zorblax", NOT_CHECKED),
    (allergy("Macrogol"), "Pegfilgrastim 6 mg", CROSS_REACTION),
    (allergy("Heparin (HIT)"), "Enoxaparin 40 mg", ALLERGY),
    (allergy("Retapamulin"), "Lefamulin 600 mg", CROSS_REACTION),
    (allergy("Insulin lispro"), "Insulin glargine", ALLERGY),
    (taken("Insulin detemir"), "Insulin glargine", DUPLICATE),
    (taken("Lantus"), "Insulin glargine", DUPLICATE),
    (taken("Apixaban 5 mg"), "Enoxaparin 80 mg", "critical interaction"),
    (taken("Lisinopril 10 mg"), "Losartan 50 mg", DUPLICATE),
    (taken("Sertraline 50 mg"), "Venlafaxine 75 mg", DUPLICATE),
    (taken("Verapamil 120 mg"), "Diltiazem 120 mg", DUPLICATE),
    (taken("Tamsulosin 0.4 mg"), "Alfuzosin 10 mg", DUPLICATE),
    (taken("Tiotropium 18 mcg"), "Umeclidinium 55 mcg", DUPLICATE),
    (taken("Prednisolone 20 mg"), "Dexamethasone 4 mg", DUPLICATE),
    (taken("Donepezil 10 mg"), "Rivastigmine patch", DUPLICATE),
    (taken("Digoxin 125 mcg"), "Digitoxin 0.07 mg", DUPLICATE),
    (taken("Percocet 5/325"), "Tylenol 500 mg", DUPLICATE),
    (taken("Entresto 49/51"), "Valsartan 80 mg", DUPLICATE),
    (taken("Salbutamol inhaler"), "Salmeterol inhaler", CHECKED),
    (taken("Insulin glargine"), "Insulin lispro", CHECKED),
    (taken("Amlodipine 5 mg"), "Atorvastatin 20 mg", CHECKED),
    (taken("Hydrocortisone cream"), "Fluticasone nasal spray", CHECKED),
    (phenotype("CYP2D6", "Ultrarapid Metabolizer"), "Co-codamol 30/500", GENE),
    (phenotype("DPYD", "Poor Metabolizer"), "5-FU 500 mg", GENE),
    (phenotype("TPMT", "Poor Metabolizer"), "Tioguanine 40 mg", GENE),
    (phenotype("RYR1", "Malignant Hyperthermia Susceptibility"), "Suxamethonium 100 mg", GENE),
    (phenotype("G6PD", "Deficient"), "Methylthioninium chloride 50 mg", GENE),
    (phenotype("CYP2C19", "Poor Metabolizer"), "Prasugrel 10 mg", CHECKED),
    (phenotype("CYP2C19", "Normal Metabolizer"), "Plavix 75 mg", NORMAL_GENE),
]


@pytest.mark.parametrize(("record", "medication", "expected"), PAIRS)
def test_the_most_urgent_card_is_the_expected_answer(record, medication, expected):
    assert kinds(check([record], [medication]))[0] == expected
