"""The class of each ledger operation, as the access table names it."""

_OPERATIONS_BY_CLASS = {
    "read": """
        access.request mandate.issue mandate.withdraw summary.report
    """,
    "audit": """
        disclosure.attest disclosure.consult readings.commit
    """,
    "write": """
        corrections.announce corrections.correct records.anchor records.anchor_segment writing.confirm writing.order
    """,
    "patient": """
        contributions.add writing.hide writing.stop
    """,
    "share": """
        consent.grant consent.revoke delegation.pass_on guest.dismiss guest.invite preferences.change preferences.set
        sharing.choose sharing.copy
        summary.place summary.set_key summary.withdraw teams.join treatment.attest treatment.end
    """,
    "represent": """
        death.name_executor death.remove_executor representation.appoint representation.dismiss representation.end
    """,
    "keys": """
        custody.reshare identity.add_key identity.revoke_key keys.begin_epochs keys.replace_patient lost_keys.replace
        lost_keys.review managed.approve_claim managed.countersign managed.protect
        records.begin_epoch records.open_compartments recovery.approve recovery.cancel
        recovery.complete recovery.propose recovery.recommit recovery.veto takeover.complete
    """,
    "erase": """
        erasure.attest erasure.carry_out erasure.contest erasure.destroy_key erasure.request erasure.restore
        retention.declare retention.hold retention.lift
    """,
    "emergency": """
        emergency.close emergency.declare emergency.report_overdue emergency.review
    """,
    "death": """
        death.attest death.reverse death.veto
    """,
    "institution": """
        allowance.propose credential.issue credential.revoke custody.leave custody.note_removal documents.adopt
        documents.publish documents.supply documents.withdraw governance.admit governance.propose governance.ready
        governance.replace_key governance.report_evidence governance.returned governance.vote governance.withdraw
        identity.enrol identity.found identity.reinstate identity.suspend keys.propose keys.replace
        managed.opt_in offline_key.apply offline_key.propose offline_key.register
        replication.propose research.propose rules.equipped rules.found rules.switch session.begin session.end
        operators.declare operators.propose operators.request operators.sign
        settings.found sharing.found sharing.propose teams.admit teams.form teams.remove
    """,
    "application-ledger": """
        accounts.bind accounts.collect accounts.draw accounts.grant accounts.hold accounts.open accounts.pledge
        accounts.release accounts.start accounts.take accounts.transfer accounts.waive agreements.decline
        agreements.expire agreements.move agreements.propose agreements.sign claims.answer claims.appeal claims.clear
        claims.confirm claims.cover claims.pay claims.submit claims.void datasets.accept datasets.decide
        datasets.deliver datasets.dispute datasets.earn datasets.offer datasets.order datasets.place datasets.rate
        datasets.renew devices.anchor devices.answer devices.close devices.flag devices.plan directory.list
        directory.unlist federation.admit federation.end federation.follow federation.freeze federation.introduce
        federation.recognise prescription.accredit prescription.cancel prescription.claim prescription.clear
        prescription.fill prescription.hold prescription.issue prescription.release prescription.report
        prescription.resume prescription.reverse prescription.supply prescription.transfer questions.aggregate
        questions.ask questions.close questions.commit questions.contribute questions.decline questions.join
        questions.open questions.open_secure questions.reveal register.amend register.approve register.commit
        register.enter register.open register.revoke rewards.admit rewards.clear rewards.confirm rewards.earn
        rewards.open supply.accredit supply.answer supply.call_off supply.clear supply.describe supply.lift
        supply.make supply.recall supply.receive supply.remove supply.resume supply.reverse supply.sell supply.send
        supply.stop timestamps.create trials.admit trials.alert trials.answer trials.approve trials.assign
        trials.begin trials.commit trials.consent trials.count trials.discharge trials.dismiss trials.draw
        trials.enforce trials.enrol trials.interim trials.invite trials.leave trials.lock trials.notify trials.plan
        trials.randomise trials.record trials.register trials.report trials.reveal trials.revoke trials.submit
        trials.leave_with_old_code trials.replace_code trials.veto
        trials.unblind vaccination.certify vaccination.correct vaccination.permit vaccination.withdraw visit.book
        visit.cancel visit.clear visit.confirm visit.end visit.form visit.join visit.object visit.offer visit.permit
        visit.settle visit.withdraw
    """,
}
LEDGER_CLASSES = {name: kind for kind, names in _OPERATIONS_BY_CLASS.items() for name in names.split()}
