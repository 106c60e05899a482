"""Assemble the parts of care plans for the gateway."""

from __future__ import annotations

from functools import partial

from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.workflows.care_plans import apply_routes
from consilium.gateway.workflows.care_plans.charts import PlanCharts
from consilium.gateway.workflows.care_plans.library import Library
from consilium.gateway.workflows.care_plans.progress_routes import ProgressRoutes
from consilium.gateway.workflows.care_plans.reminder_key import check_sender
from consilium.gateway.workflows.care_plans.reminders import KEY_CHECK_INTERVAL_S, Reminders
from consilium.gateway.workflows.care_plans.tracking import PlanWriter
from consilium.runtime.jobs import BackgroundJob, Periodic


class CarePlans:
    """The routes, the writer and the background jobs of care plans. The constructor blocks."""

    def __init__(self, services: Services, cache: OpenCharts, tokens: TokenResolver) -> None:
        library, charts = Library(services.folder), PlanCharts(services, cache)
        check_key = partial(check_sender, services.session, services.database)
        self.jobs: list[BackgroundJob] = [
            Reminders(services, cache),
            Periodic("care_plans.reminder_key", KEY_CHECK_INTERVAL_S, check_key),
        ]
        self.writer = PlanWriter(services)
        self.routes = [
            *apply_routes.routes(tokens, library, charts),
            *ProgressRoutes(services, tokens, library, charts).routes(),
        ]
