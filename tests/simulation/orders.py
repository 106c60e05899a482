"""Send orders and their answers in every sequence, and compare how they end.

Usage: `python -m tests.simulation.orders [--seed N] NAME ...`. It prints each result as JSON.
"""

import argparse
import base64
import itertools
import json
from dataclasses import replace
from random import Random
from unittest.mock import patch

from consilium import sdk
from consilium.client.operations.charts.scope import scope_of
from consilium.database import member_notices
from consilium.testkit.simulation.actions import inputs
from tests.simulation import linked_accounts

NAMES = map("".join, itertools.product("BDFKLMNRSTVW", "aeiou", ("da", "lo", "ve", "nna", "rsi", "mka")))
DAY_S = 86_400
POTASSIUM = "2823-3^Potassium^LN"
EVENTS = ("order", "result", "correction", "consent", "link")


class Region(linked_accounts.Region):
    """South's doctor orders from North's laboratory, or North's doctor from her own."""

    async def patient(self, readers=("North", "South")):
        await self.enrol(name := next(NAMES), "North", readers)
        return name

    def request(self, patient, hospital, performer):
        return {
            "resourceType": "ServiceRequest",
            "status": "active",
            "intent": "order",
            "identifier": [{"value": f"P-{patient}"}],
            "code": {"text": "Electrolytes"},
            "authoredOn": self.now(),
            "requester": {"reference": f"Practitioner/{self.id(f'{hospital}-prescriber')}"},
        } | ({"performer": [{"reference": f"Organization/{self.id(performer)}"}]} if performer else {})

    async def order(self, patient, hospital="South", performer="North"):
        request_id = await self.write(hospital, patient, self.request(patient, hospital, performer))
        return {"reference": f"ServiceRequest/{request_id}"}

    def time(self):
        inputs.next_second(self.world)
        return f"{inputs.senders_time(self.world):{inputs.HL7_TIME}}"

    async def report(self, account, number, status, *results, collected="", issued=""):
        """Send the report of North's laboratory, which knows the order only by its number."""
        await self.world.once(inputs.register_number, "North", account)
        times = f"{collected or self.time()}{'|' * 15}{issued or self.time()}"
        segments = [f"OBR|1|P-{number}|F-{number}|24326-1^Electrolytes^LN|||{times}|||{status}", *results]
        person = replace(self.world.person(account), institution="North")
        message = inputs.hl7_message(self.world, person, "ORU^R01^ORU_R01", str(segments), segments)
        await inputs.send_message(self.world.institution("North"), message)
        await self.wait()

    async def order_message(self, patient, control, *, has_test=True):
        """Send an order message of North's laboratory, such as `OC` for a cancellation."""
        await self.world.once(inputs.register_number, "North", patient)
        numbers = f"P-{patient}|F-{patient}"
        segments = [
            f"ORC|{control}|{numbers}||||||{self.time()}",
            *[f"OBR|1|{numbers}|{POTASSIUM}"] * has_test,
        ]
        person = replace(self.world.person(patient), institution="North")
        message = inputs.hl7_message(self.world, person, "ORM^O01^ORM_O01", str(segments), segments)
        await inputs.send_message(self.world.institution("North"), message)
        await self.come_to_rest()

    async def items(self, patient_ids, hospital):
        """Return the open items of a hospital's doctor, without those that announce an order to its performer."""
        items, path = [], "/staff/inbox?limit=100"
        while path:
            page = (await self.doctor(hospital).get(path)).accepted().json
            items, path = (
                items + page["items"],
                page["next"] and f"/staff/inbox?limit=100&cursor={page['next']}",
            )
        return [item for item in items if item["patient"]["id"] in patient_ids and item["kind"] != "order"]

    async def kinds(self, patient, hospital):
        return sorted(item["kind"] for item in await self.items([self.id(patient)], hospital))

    async def states(self, patient, hospital, role="sender"):
        states = []
        for worklist in ("open", "closed"):
            path = f"/fhir/ServiceRequest/$referrals?role={role}&state={worklist}"
            entries = (await self.doctor(hospital).get(path)).accepted().json.get("entry", ())
            states += [
                task["businessStatus"]["coding"][0]["code"]
                for task in (entry["resource"] for entry in entries)
                if task["for"]["reference"].endswith(self.id(patient))
            ]
        return states

    async def come_to_rest(self):
        """Wait in short steps, because a long pause jumps over the jobs' rounds."""
        for _ in range(4):
            await self.wait(6)

    async def let_orders_come_back(self):
        await self.world.network.jump(15 * DAY_S)
        await self.come_to_rest()


ROUTES = (("South", "North"), ("North", "North"), ("North", ""))
"""Who orders, and whom the order names as its performer."""


async def the_orderer_sees_a_cancelled_test_and_its_reason(region):
    reason, patients = "Haemolysed. Please collect again.", []
    for (hospital, performer), is_order_first in itertools.product(ROUTES, (True, False)):
        patients.append((patient := await region.patient(), hospital))
        if is_order_first:
            await region.order(patient, hospital, performer)
        await region.report(patient, patient, "X", f"OBX|1|ST|{POTASSIUM}||{reason}||||||X")
        if not is_order_first:
            await region.order(patient, hospital, performer)
        await region.come_to_rest()
        items = await region.items([region.id(patient)], hospital)
        assert [(item["kind"], reason in json.dumps(item)) for item in items] == [("cancelled", True)], (
            performer,
            is_order_first,
            items,
        )
        assert await region.states(patient, hospital) == ["declined"] * bool(performer)
    await region.let_orders_come_back()
    for patient, hospital in patients:
        assert await region.kinds(patient, hospital) == ["cancelled"]


async def another_hospitals_orderer_sees_a_cancellation_without_results(region):
    await region.order(patient := await region.patient())
    await region.report(patient, patient, "X")
    await region.come_to_rest()
    assert (await region.kinds(patient, "South"), await region.states(patient, "South")) == (
        ["cancelled"],
        ["declined"],
    )


async def another_hospitals_orderer_sees_a_cancellations_comment_unless_it_is_sensitive(region):
    for comment, is_shown in (("Haemolysed. Please collect again.", True), ("In heroin withdrawal.", False)):
        await region.order(patient := await region.patient())
        await region.report(patient, patient, "X", f"NTE|1||{comment}")
        await region.come_to_rest()
        items = await region.items([region.id(patient)], "South")
        shown_items = [(item["kind"], comment in json.dumps(item)) for item in items]
        assert shown_items == [("cancelled", True)] * is_shown, items


async def a_partial_report_keeps_its_order_open_in_either_sequence(region):
    patients = []
    for (hospital, performer), step in itertools.product(ROUTES, (1, -1)):
        patient = await region.patient()
        common = {
            "basedOn": [await region.order(patient, hospital, performer)],
            "effectiveDateTime": region.now(),
        }
        stain = {
            "resourceType": "Observation",
            "status": "final",
            "code": {"text": "Gram stain"},
            "valueString": "Cocci",
        }
        culture = {
            "resourceType": "DiagnosticReport",
            "status": "partial",
            "code": {"coding": [{"system": "http://loinc.org", "code": "11502-2"}], "text": "Culture"},
        } | common
        for resource in (stain | common, culture)[::step]:
            await region.write("North", patient, resource)
        await region.come_to_rest()
        states = await region.states(patient, hospital)
        assert states == ["accepted"] * bool(performer), (hospital, performer, step, states)
        patients.append((patient, hospital, performer, culture))
    await region.let_orders_come_back()
    for patient, hospital, performer, culture in patients:
        assert "overdue-order" in await region.kinds(patient, hospital), (hospital, performer)
        await region.write("North", patient, culture | {"status": "final"})
        await region.come_to_rest()
        assert "overdue-order" not in await region.kinds(patient, hospital), (hospital, performer)
        assert await region.states(patient, hospital) == ["replied"] * bool(performer)


async def a_report_without_a_status_ends_its_order_as_its_results_do(region):
    for status, value, state in (("P", "4.1", "accepted"), ("X", "", "declined"), ("F", "4.1", "replied")):
        await region.order(patient := await region.patient())
        await region.report(patient, patient, "", f"OBX|1|NM|{POTASSIUM}||{value}|mmol/L|||||{status}")
        await region.come_to_rest()
        assert await region.states(patient, "South") == [state], status


async def the_orderer_sees_that_the_performer_has_cancelled_its_copy_of_the_order(region):
    await region.order(patient := await region.patient())
    copy = region.request(patient, "North", "") | {"status": "revoked"}
    await region.write(
        "North", patient, copy | {"code": {"coding": [{"code": "2823-3", "display": "Potassium"}]}}
    )
    await region.come_to_rest()
    assert await region.kinds(patient, "South") == ["cancelled"]
    assert await region.states(patient, "South") == ["declined"]


async def a_performers_order_message_declines_the_order(region):
    for hospital, is_order_first in (("South", True), ("South", False), ("North", True)):
        patient = await region.patient()
        if is_order_first:
            await region.order(patient, hospital)
            await region.order_message(patient, "OK")
            assert await region.states(patient, hospital) == ["sent"]
        await region.order_message(patient, "OC", has_test=not is_order_first)
        if not is_order_first:
            await region.order(patient, hospital)
            await region.come_to_rest()
        ending = await region.states(patient, hospital), set(await region.kinds(patient, hospital))
        assert ending == (["declined"], {"cancelled"}), (hospital, is_order_first, ending)
        assert await region.states(patient, "North", "recipient") == ["declined"]


async def a_partial_cancellation_does_not_decline_the_order(region):
    """The laboratory cancels the potassium of a panel, of one of two orders with a number, and of a started order."""
    for codes, states in ((["24326-1"], ["sent"]), (["2823-3", "2951-2"], ["sent", "declined"])):
        patient = await region.patient()
        for code in codes:
            test = {"code": {"coding": [{"system": "http://loinc.org", "code": code}]}}
            await region.write("South", patient, region.request(patient, "South", "North") | test)
        await region.come_to_rest()
        await region.order_message(patient, "OC")
        assert await region.states(patient, "South") == states, (codes, await region.states(patient, "South"))
        assert await region.states(patient, "North", "recipient") == states
        assert "cancelled" in await region.kinds(patient, "South")

    await region.order(patient := await region.patient())
    sodium = "OBX|1|NM|2951-2^Sodium^LN||140|mmol/L|||||"
    await region.report(patient, patient, "P", f"{sodium}P")
    await region.order_message(patient, "OC")
    assert await region.states(patient, "South") == ["accepted"]
    await region.report(patient, patient, "F", f"{sodium}F")
    await region.come_to_rest()
    assert await region.states(patient, "South") == ["replied"]
    assert await region.kinds(patient, "South") == ["cancelled", "corrected-result"]


async def a_cancelled_further_test_does_not_decline_the_order(region):
    order = await region.order(patient := await region.patient())
    further_test = {"identifier": [{"value": "other"}], "basedOn": [order], "status": "revoked"}
    await region.write("North", patient, region.request(patient, "North", "") | further_test)
    await region.come_to_rest()
    assert await region.states(patient, "South") == ["sent"]


async def a_revoked_consent_does_not_hide_that_an_order_has_ended(region):
    async def revocable_order(reader):
        patient = await region.patient({"North", "South"} - {reader})
        session = region.world.session(patient)
        consent_id, _ = await sdk.consent.grant(
            session, region.world.identity(reader), ["TREAT"], not_after_ms=sdk.consent.FOREVER
        )
        order = await region.order(patient)
        await region.come_to_rest()
        assert await region.states(patient, "North", "recipient") == ["sent"]
        await sdk.consent.revoke(session, consent_id)
        await region.come_to_rest()
        return patient, order

    async def items_of(patient, hospital):
        await region.come_to_rest()
        items = (await region.doctor(hospital).get("/staff/inbox?limit=100")).accepted().json["items"]
        return [item for item in items if item["patient"]["id"] == region.id(patient)]

    patient, order = await revocable_order("North")
    assert await items_of(patient, "North") == []
    request = (await region.doctor("South").get(f"/fhir/{order['reference']}")).accepted().json
    cancellation = request | {"status": "revoked", "reasonCode": [{"text": "Recovered"}]}
    (await region.doctor("South").put(f"/fhir/{order['reference']}", cancellation)).accepted()
    items = await items_of(patient, "North")
    assert [(item["kind"], item["parts"][0]["change"]) for item in items] == [("order", "withdrawn")], items
    assert not any(word in json.dumps(items) for word in ("Electrolytes", "Recovered")), items
    (item,) = items
    path = f"/staff/inbox/{item['id']}"
    assert "Electrolytes" not in (await region.doctor("North").get(path)).accepted().text
    (await region.doctor("North").post(f"{path}/acknowledgement", {"version": item["version"]})).accepted()
    assert await items_of(patient, "North") == []
    await region.consent(patient, "North")
    await region.come_to_rest()
    assert await region.states(patient, "North", "recipient") == ["cancelled"]

    for is_blocked_first in (True, False):
        patient, order = await revocable_order("North")
        path = f"/fhir/{order['reference']}"
        cancellation = (await region.doctor("South").get(path)).accepted().json | {"status": "revoked"}
        if is_blocked_first:
            await region.consent(patient, "North", "deny")
        with patch.object(member_notices, "send", wraps=member_notices.send) as send:
            (await region.doctor("South").put(path, cancellation)).accepted()
            assert len(await items_of(patient, "North")) == (not is_blocked_first)
        is_told = any(call.args[1].kind == "referral-cancelled" for call in send.call_args_list)
        assert is_told != is_blocked_first
        if not is_blocked_first:
            await region.consent(patient, "North", "deny")
            assert await items_of(patient, "North") == []

    patient, order = await revocable_order("South")
    refusal = {
        "resourceType": "Task",
        "status": "rejected",
        "statusReason": {"text": "Haemolysed"},
        "intent": "order",
        "focus": order,
        "for": {"reference": f"Patient/{region.id(patient)}"},
    }
    (await region.doctor("North").post("/fhir/Task", refusal)).accepted()
    items = await items_of(patient, "South")
    assert [(item["kind"], "Haemolysed" in json.dumps(item)) for item in items] == [("declined", False)], (
        items
    )


async def an_ending_stays_in_the_inbox_if_the_consent_is_revoked_afterwards(region):
    async def items_after_revocation(reader, end_order):
        patient = await region.patient({"North", "South"} - {reader})
        session = region.world.session(patient)
        consent_id, _ = await sdk.consent.grant(
            session, region.world.identity(reader), ["TREAT"], not_after_ms=sdk.consent.FOREVER
        )
        order = await region.order(patient)
        await region.come_to_rest()
        await end_order(patient, order)
        await region.come_to_rest()
        await sdk.consent.revoke(session, consent_id)
        await region.come_to_rest()

        async def items():
            listed = (await region.doctor(reader).get("/staff/inbox?limit=100")).accepted().json["items"]
            return [item for item in listed if item["patient"]["id"] == region.id(patient)]

        unblocked_items = await items()
        assert "Haemolysed" not in json.dumps(unblocked_items), unblocked_items
        await region.consent(patient, f"{reader}-prescriber", "deny")
        await region.come_to_rest()
        assert await items() == []
        return [(item["kind"], item["parts"][0]["title"]) for item in unblocked_items]

    async def cancel(_patient, order):
        request = (await region.doctor("South").get(f"/fhir/{order['reference']}")).accepted().json
        (
            await region.doctor("South").put(f"/fhir/{order['reference']}", request | {"status": "revoked"})
        ).accepted()

    async def decline(patient, order):
        refusal = {
            "status": "rejected",
            "statusReason": {"text": "Haemolysed"},
            "intent": "order",
            "focus": order,
        }
        task = {"resourceType": "Task", "for": {"reference": f"Patient/{region.id(patient)}"}} | refusal
        (await region.doctor("North").post("/fhir/Task", task)).accepted()

    async def cancel_the_test(patient, _order):
        await region.report(patient, patient, "X", "NTE|1||Haemolysed")

    assert await items_after_revocation("North", cancel) == [("order", "ServiceRequest")]
    assert await items_after_revocation("South", decline) == [("declined", "Electrolytes")]
    assert await items_after_revocation("South", cancel_the_test) == [("cancelled", "DiagnosticReport")]


async def a_block_hides_a_refusal_that_the_inbox_already_has(region):
    for blocked_reader, is_sensitive, is_linked in (
        ("South-prescriber", True, False),
        ("South", True, False),
        ("South", False, False),
        ("South", False, True),
    ):
        reason = "In heroin withdrawal." if is_sensitive else "Haemolysed"
        patient = await region.patient()
        session, forever_ms = region.world.session(patient), sdk.consent.FOREVER
        await sdk.consent.grant(
            session,
            region.world.identity("South"),
            ["TREAT"],
            not_after_ms=forever_ms,
            compartments="everything",
        )
        refusal = {
            "resourceType": "Task",
            "status": "rejected",
            "statusReason": {"text": reason},
            "intent": "order",
            "focus": await region.order(patient),
            "for": {"reference": f"Patient/{region.id(patient)}"},
        }
        await region.come_to_rest()
        (await region.doctor("North").post("/fhir/Task", refusal)).accepted()
        await region.come_to_rest()
        items = await region.items([region.id(patient)], "South")
        assert [item["parts"][0]["value"] for item in items] == [reason], items
        if is_linked:
            await region.link(patient, other_account := await region.patient())
            session = region.world.session(other_account)
        scope = await scope_of(session, "TREAT", session.identity)
        await sdk.consent.grant(
            session,
            region.world.identity(blocked_reader),
            not_after_ms=forever_ms,
            compartments=scope.sensitive if is_sensitive else None,
            effect="deny",
        )
        await region.come_to_rest()
        assert await region.kinds(patient, "South") == [], (blocked_reader, is_sensitive, is_linked)


async def a_tasks_output_is_the_reply(region):
    attachment = {
        "contentType": "text/plain",
        "data": base64.b64encode(b"The aortic valve is narrowed.").decode(),
    }
    letter = {
        "resourceType": "DocumentReference",
        "status": "current",
        "meta": {"security": [{"system": f"{linked_accounts.TERMINOLOGY}/v3-Confidentiality", "code": "N"}]},
        "type": {"text": "Echo findings"},
        "content": [{"attachment": attachment}],
    }
    for hospital, performer in ROUTES:
        patient = await region.patient()
        order = await region.order(patient, hospital, performer)
        output = {"reference": f"DocumentReference/{await region.write('North', patient, letter)}"}
        task = {
            "resourceType": "Task",
            "status": "completed",
            "intent": "order",
            "focus": order,
            "for": {"reference": f"Patient/{region.id(patient)}"},
            "output": [{"type": {"text": "Report"}, "valueReference": output}],
        }
        (await region.doctor("North").post("/fhir/Task", task)).accepted()
        await region.come_to_rest()
        assert await region.kinds(patient, hospital) == ["letter"], (hospital, performer)
        assert await region.states(patient, hospital) == ["replied"] * bool(performer), (hospital, performer)


async def an_order_among_many_records_is_sent(region):
    patient = await region.patient()
    pulse = {"resourceType": "Observation", "status": "final", "code": {"text": "Pulse"}}
    resources = [(f"pulse-{rate}", pulse | {"valueInteger": rate}) for rate in range(260)]
    bundle = inputs.bundle_file(
        region.world, patient, "North", *resources, ("order", region.request(patient, "North", "South"))
    )
    await sdk.fhir.import_bundle(
        region.world.institution("North").session, region.world.wallets[patient], bundle
    )
    await region.come_to_rest()
    assert (await region.states(patient, "North"), await region.states(patient, "South", "recipient")) == (
        ["sent"],
        ["sent"],
    )


async def ending_of(region, events, rng):
    """South orders in one account, and North's laboratory reports in the other. Return the chart, state and items."""
    accounts = ordered_in, reported_in = [await region.patient([]), await region.patient([])]
    collected, first_issued, last_issued = region.time(), region.time(), region.time()

    async def report(status, value, issued):
        results = (
            f"OBX|1|NM|{POTASSIUM}||{value}|mmol/L||HH|||{status}",
            "OBX|2|NM|2951-2^Sodium^LN||139|mmol/L||N|||F",
        )
        await region.report(reported_in, ordered_in, status, *results, collected=collected, issued=issued)

    async def consent():
        for account, reader in itertools.product(accounts, ("North", "South")):
            await region.consent(account, reader)

    async def chart(hospital):
        reply = await region.doctor(hospital).get(f"/fhir/Observation?patient={region.id(ordered_in)}")
        resources = [entry["resource"] for entry in reply.json.get("entry", ())]
        return sorted(
            resource["valueQuantity"]["value"] for resource in resources if "valueQuantity" in resource
        )

    async def order():
        request = region.request(ordered_in, "South", "North")
        request["subject"] = {"reference": f"Patient/{region.id(ordered_in)}"}
        (await region.doctor("South").post("/fhir/ServiceRequest", request)).accepted()

    steps = {
        "order": order,
        "result": lambda: report("F", 7.8, first_issued),
        "correction": lambda: report("C", 6.8, last_issued),
        "consent": consent,
        "link": lambda: region.link(*accounts),
    }
    for event in events:
        await steps[event]()
        await region.wait(rng.choice((0, 1, 8)))
    # A gateway learns of a link that the patient has made when a clinician opens her chart.
    await chart("North")
    await chart("South")
    await region.come_to_rest()
    items = await region.items([region.id(account) for account in accounts], "South")
    return {
        "charts": [await chart(hospital) for hospital in ("North", "South")],
        "states": [
            await region.states(ordered_in, "South"),
            await region.states(ordered_in, "North", "recipient"),
        ],
        "critical items": [
            (item["is_responsible"], [part["value"] for part in item["parts"] if part["is_critical"]])
            for item in items
            if item["is_critical"]
        ],
    }


ENDING = {"charts": [[6.8, 139]] * 2, "states": [["replied"]] * 2, "critical items": [(True, ["6.8 mmol/L"])]}


def in_sequence(events, seed):
    async def scenario(region):
        ending = await ending_of(region, events, Random(f"{seed} {events}"))
        assert ending == ENDING, ending

    scenario.__name__ = "-".join(events)
    return scenario


SCENARIOS = (
    the_orderer_sees_a_cancelled_test_and_its_reason,
    another_hospitals_orderer_sees_a_cancellation_without_results,
    another_hospitals_orderer_sees_a_cancellations_comment_unless_it_is_sensitive,
    a_partial_report_keeps_its_order_open_in_either_sequence,
    a_report_without_a_status_ends_its_order_as_its_results_do,
    the_orderer_sees_that_the_performer_has_cancelled_its_copy_of_the_order,
    a_performers_order_message_declines_the_order,
    a_partial_cancellation_does_not_decline_the_order,
    a_cancelled_further_test_does_not_decline_the_order,
    a_revoked_consent_does_not_hide_that_an_order_has_ended,
    an_ending_stays_in_the_inbox_if_the_consent_is_revoked_afterwards,
    a_block_hides_a_refusal_that_the_inbox_already_has,
    a_tasks_output_is_the_reply,
    an_order_among_many_records_is_sent,
)
SEQUENCES = tuple(itertools.permutations(EVENTS))

if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("names", nargs="+", help="scenarios, or sequences such as " + "-".join(EVENTS))
    parser.add_argument("--seed", type=int, default=1, help="chooses the pauses between the events")
    arguments = parser.parse_args()
    scenarios = (*SCENARIOS, *(in_sequence(events, arguments.seed) for events in SEQUENCES))
    linked_accounts.main([scenario for scenario in scenarios if scenario.__name__ in arguments.names], Region)
