"""The demo's data steward and researcher at work, on the pages of questions and datasets."""

import asyncio
import json
import re

import pytest
import pytest_asyncio
from playwright.async_api import expect

from consilium.appkit import DemoSite
from consilium.applications.questions import client
from consilium.applications.questions.demo import models as demo_models
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.demo import demo_of, few_people

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(400),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

SLOW_MS = 60_000
VIEW = {"title": "Sex", "resource": "Patient", "select": [{"column": [{"name": "gender", "path": "gender"}]}]}


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def demo(tmp_path_factory, portal_is_built):
    people = few_people(8, chart_size=6)  # The sixth resource is the first diagnosis.
    async with demo_of(
        tmp_path_factory.mktemp("research"), "questions", "datasets", people=people
    ) as started:
        yield started


async def press(page, button, confirmation):
    await page.get_by_role("button", name=button, exact=True).click()
    await expect(page.locator(".success-banner")).to_contain_text(confirmation, timeout=SLOW_MS)


async def follow(visitor, link):
    await visitor.page.get_by_role("link", name=link).first.click()
    await expect(visitor.page.locator(".back-link")).to_be_visible()


async def downloaded(page, button):
    async with page.expect_download(timeout=SLOW_MS) as download:
        await page.get_by_role("button", name=button).click()
    return await (await download.value).path()


async def switch(demo, visitor, name):
    """Load a page anew in a role's own window, which is much faster than another login."""
    await demo.reopen(visitor, name)
    return visitor, visitor.page


async def test_a_researcher_and_a_data_steward_complete_their_portal_workflows(demo, visitor):
    steward = await visitor.somebody_else()
    await asyncio.gather(demo.log_in(visitor, "researcher"), demo.log_in(steward, "data-steward"))
    for story in (
        a_question_is_asked_approved_and_exported,
        a_view_definition_becomes_a_table,
        a_dataset_is_offered_requested_approved_and_delivered,
        a_model_is_requested_approved_and_plotted,
        the_steward_opens_a_table_for_joint_analyses,
        the_page_says_what_to_install,
    ):
        await story(demo, visitor, steward)


async def a_question_is_asked_approved_and_exported(demo, researcher, steward):
    visitor, page = await switch(demo, researcher, "questions")
    await expect(page.get_by_role("row", name="by sex")).to_contain_text("Riverside")
    await visitor.look("research-questions")
    await follow(visitor, "Ask a question")
    await page.get_by_label("The mean of a column").check()
    await page.get_by_label("Column", exact=True).select_option("age")
    await page.get_by_label("Only if sex is").select_option("female")
    await visitor.look("research-ask")
    await press(page, "Send the question", "has been sent")

    visitor, page = await switch(demo, steward, "inquiries")
    await visitor.look("steward-inquiries")
    await follow(visitor, "type 2 diabetes")
    await press(page, "Refuse", "has been refused")
    await visitor.turn_to("inquiries")
    await follow(visitor, "mean age: sex female")
    await expect(page.locator(".summary-list")).to_contain_text("3,750,000 of 5,000,000 left")
    await visitor.look("steward-inquiry")
    await press(page, "Approve and answer", "has been released")

    visitor, page = await switch(demo, researcher, "questions")
    await expect(page.get_by_role("row", name="type 2 diabetes")).to_contain_text("Refused")
    await expect(page.get_by_role("row", name="mean age")).to_contain_text("Answered")
    await follow(visitor, "by sex")
    await visitor.look("research-results")
    exported = (await downloaded(page, "CSV")).read_text("utf-8-sig")
    assert len(re.findall(r"sex (?:fe)?male\"?,-?\d+,", exported)) == 2


async def a_view_definition_becomes_a_table(demo, researcher, steward):
    visitor, page = await switch(demo, researcher, "studies")
    await visitor.look("research-studies")
    await follow(visitor, "Propose a study")
    await page.get_by_label("ViewDefinition as JSON").fill(
        json.dumps(VIEW).replace('"gender"}', '"name.family"}')
    )
    await page.get_by_role("button", name="Publish the study").click()
    await expect(page.locator(".error-summary")).to_contain_text("select[0].column[0].path")
    await visitor.look("research-study-error")
    assert "422" in visitor.complaints.pop()
    await page.get_by_label("ViewDefinition as JSON").fill(json.dumps(VIEW))
    await press(page, "Publish the study", "is published")

    visitor, page = await switch(demo, steward, "cohorts")
    await visitor.look("steward-tables")
    await follow(visitor, "Sex")
    await page.get_by_text("ViewDefinition of Patient").click()
    await visitor.look("steward-open-table")
    await press(page, "Open the table", "is open")
    await expect(page.get_by_role("row", name="Sex")).to_contain_text("1,000,000 of 1,000,000 left")


async def a_dataset_is_offered_requested_approved_and_delivered(demo, researcher, steward):
    visitor, page = await switch(demo, steward, "offers")
    await follow(visitor, "Offer a dataset")
    await page.get_by_label("Title").fill("=Demographics")
    await page.get_by_label("ViewDefinition as JSON").fill(json.dumps(VIEW))
    await page.get_by_label("St. Anna").check()
    await visitor.look("steward-new-offer")
    await press(page, "Publish the offer", "is published")
    await visitor.look("steward-offers")
    assert "'=Demographics" in (await downloaded(page, "CSV")).read_text("utf-8-sig")

    visitor, page = await switch(demo, researcher, "catalogue")
    await visitor.look("research-catalogue")
    await follow(visitor, "Demographics")
    await page.get_by_label("Purpose").select_option("health")
    for group in ("Commercial use", "For-profit organisation"):
        await page.get_by_role("group", name=group).get_by_label("No").check()
    await page.get_by_label("Children").check()
    await visitor.look("research-request")
    await press(page, "Send the request", "awaits the provider's review")

    visitor, page = await switch(demo, steward, "licences")
    await visitor.look("steward-licences")
    await follow(visitor, "Demographics")
    await visitor.look("steward-licence")
    await press(page, "Approve", "is approved")
    delivery = (await downloaded(page, "Create the delivery")).read_bytes()

    visitor, page = await switch(demo, researcher, "datasets")
    await visitor.look("research-datasets")
    await follow(visitor, "Demographics")
    file = {"name": "delivery.sealed", "mimeType": "application/octet-stream", "buffer": delivery}
    await page.get_by_label("Delivery file").set_input_files(file)
    await press(page, "Accept and open", "matches the recorded delivery")
    await visitor.look("research-dataset")
    lines = (await downloaded(page, "CSV")).read_text("utf-8-sig").replace('"', "").splitlines()
    assert (lines[0], len(lines)) == ("person,gender", 16)


async def the_page_says_what_to_install(demo, researcher, steward):
    async def without_the_extra(route):
        await route.fulfill(response=await route.fetch(), json={"is_installed": False})

    await steward.intercept("**/apps/questions/engine", without_the_extra)
    visitor, page = await switch(demo, steward, "inquiries")
    await expect(page.get_by_role("note")).to_contain_text("pip install '.[questions]'")
    await visitor.look("steward-missing-extra")


async def a_model_is_requested_approved_and_plotted(demo, researcher, steward):
    visitor, page = await switch(demo, researcher, "models")
    await visitor.look("research-models")
    await follow(visitor, "Linear regression: systolic")
    plot = page.get_by_role("figure", name="from 18 patients")
    await expect(plot.get_by_role("listitem")).to_have_text(
        [re.compile(rf"{term}\s+-?[\d.]+ \(-?[\d.]+ to [\d.]+\)") for term in ("age", "sex = male", "bmi")]
    )
    await visitor.look("research-model")
    assert "Intercept" in (await downloaded(page, "CSV")).read_text("utf-8-sig")

    await visitor.turn_to("models")
    await follow(visitor, "Request a model")
    await page.get_by_label("Logistic regression").check()
    await page.get_by_label("Outcome", exact=True).select_option("systolic")
    await page.get_by_label("if systolic is at least").fill("140")
    await page.get_by_label("age", exact=True).check()
    await visitor.look("research-model-request")
    await press(page, "Send the request", "has been sent")

    visitor, page = await switch(demo, steward, "analyses")
    await follow(visitor, "systolic >= 140")
    await visitor.look("steward-analysis")
    await press(page, "Refuse", "has been refused")
    await expect(page.get_by_text("An institution declined. This concerns: Riverside")).to_be_visible()
    await visitor.turn_to("analyses")
    await follow(visitor, "Linear regression: bmi")
    await press(page, "Approve the analysis", "runs automatically")
    # The steward's gateway computes its rounds. The other two hospitals have no gateway in this demo.
    identifier = bytes.fromhex(page.url.rpartition("/")[2])
    others = [
        (demo.network.session(one), demo_models._store(demo.network, one)) for one in demo_models.SITES[1:]
    ]
    await asyncio.gather(*(client.contribute(one, identifier, store, 200) for one, store in others))
    await expect(page.get_by_role("figure", name="from 18 patients")).to_be_visible(timeout=SLOW_MS)


async def the_steward_opens_a_table_for_joint_analyses(demo, researcher, steward):
    study = {"title": "Ages", "columns": {"age": {"from": 0, "to": 120}}}
    await client.publish(demo.network.session(DemoSite.UNIVERSITY), json.dumps(study).encode())
    visitor, page = await switch(demo, steward, "cohorts")
    await follow(visitor, "Ages")
    await page.get_by_label("Joint analyses with at least two").check()
    await expect(page.get_by_label("Privacy budget")).to_have_count(0)
    await press(page, "Open the table", "is open")
    await expect(page.get_by_role("row", name="Ages")).to_contain_text("Joint analyses only")
    await follow(visitor, "Ages")
    await press(page, "Close the table", "is closed")
