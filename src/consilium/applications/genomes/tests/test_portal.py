"""A patient shares one gene in the portal, and the custodians enforce it."""

import pytest
from playwright.async_api import expect

from consilium.applications.genomes import client
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.demo.data import import_sample
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)

pytestmark = [pytest.mark.cluster, pytest.mark.extended]


async def test_a_patient_shares_one_gene_in_the_portal_and_revokes_the_permission(consilium_cluster, visitor):
    cluster, page = consilium_cluster, visitor.page
    page.set_default_timeout(15000)
    patient, reader = cluster.patient, cluster.session(3)
    await import_sample(cluster.session(0), patient, sample.vcf())
    await cluster.wait_level()

    async def readable():
        await cluster.wait_level()
        return [
            name
            for one in await client.read_genomes(reader, "TREAT", patient.identity)
            for name in one.regions
        ]

    await visitor.log_in(cluster, patient.wallet, "genes")
    gene = page.locator("[data-gene=CYP2C19]")
    await expect(gene).to_contain_text("Poor Metabolizer")
    await expect(page.locator("[data-gene=TPMT]")).to_contain_text("Uncertain")
    await expect(page.locator("[data-gene] h2")).to_have_text(["APOE", "CYP2C19", "TPMT"])

    await page.get_by_role("link", name="Share CYP2C19").click()
    await page.get_by_role("button", name="Share only CYP2C19").click()
    await page.locator(".error-summary").wait_for()
    await page.get_by_label("Reader", exact=True).select_option(reader.identity.hex())
    await visitor.look("genes-share")
    await page.get_by_role("button", name="Share only CYP2C19").click()
    await gene.get_by_text("may read CYP2C19 for treatment").wait_for()
    await visitor.look("genes")
    assert await readable() == ["CYP2C19"]
    assert [one.genes for one in await client.permissions(patient)] == [["CYP2C19"]]

    await gene.get_by_role("button", name="Stop sharing").click()
    await page.get_by_role("dialog").get_by_role("button", name="Stop sharing").click()
    await page.locator("[data-gene=CYP2C19]:focus").wait_for()
    await expect(gene.get_by_role("button")).to_have_count(0)
    assert await readable() == []

    await visitor.turn_to("records")
    report = page.locator("cs-entry", has_text="Genetic report")
    await expect(report).to_contain_text("CYP2C19: Poor Metabolizer")
    await expect(page.locator("main")).not_to_contain_text("vcf.gz")
    assert "padding" not in await page.locator("main").inner_text()
