"""Job (batch/v1): runs pods until a number of them have succeeded.

The generated selector uses the Job's name, and not its uid as in Kubernetes, because defaults are
filled in before the uid exists. The controller finds its pods by their owner reference.

Source: k8s.io/kubernetes/pkg/apis/batch.
"""

from __future__ import annotations

import re
from datetime import datetime

from edgek.api import arguments, indexset, sweep
from edgek.api.kind import Kind, fill
from edgek.api.machinery import fields
from edgek.api.machinery.indexes import selector_pair
from edgek.api.machinery.rules import (
    IMMUTABLE,
    LABEL_CHARS_MAX,
    Findings,
    label_problem,
    qualified_problem,
    subdomain_problem,
)
from edgek.api.meta import Condition, LabelSelector, StrMap
from edgek.api.podspec import defaults
from edgek.api.podspec.replicated import REPLICAS_MAX, template_selector
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.api.podspec.validation import pod_template
from edgek.api.quantity import Quantity
from edgek.api.workload import OnNodeLost, Workload
from edgek.util.classes import evolve, field, frozen

ORDER = "edgek.dev/order"  # annotation: orders the Jobs that were created in the same second
NAME_LABELS = ("batch.kubernetes.io/job-name", "job-name")
UID_LABELS = ("batch.kubernetes.io/controller-uid", "controller-uid")
COMPLETION_INDEX = "batch.kubernetes.io/job-completion-index"  # a pod's label and annotation
SLOT = "edgek.dev/completion"  # a pod's annotation: which completion it works on
RULES_MAX = 20  # of a policy, as in Kubernetes
_FOLDER = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
_IMMUTABLE = (
    "selector",
    "completionMode",
    "podFailurePolicy",
    "backoffLimitPerIndex",
    "successPolicy",
    "completions",
    "template",
    "each",
    "retry",
)


def order_in(annotations: StrMap | None) -> int:
    text = (annotations or {}).get(ORDER, "")
    return int(text[:18]) if text.isdecimal() else 0


@frozen(kw_only=True)
class PodFailurePolicyOnExitCodesRequirement:
    container_name: str | None = None
    operator: str  # In, NotIn
    values: tuple[int, ...] = ()


@frozen(kw_only=True)
class PodFailurePolicyOnPodConditionsPattern:
    type: str
    status: str | None = None


@frozen(kw_only=True)
class PodFailurePolicyRule:
    action: str  # FailJob, FailIndex, Ignore, Count
    on_exit_codes: PodFailurePolicyOnExitCodesRequirement | None = None
    on_pod_conditions: tuple[PodFailurePolicyOnPodConditionsPattern, ...] = ()


@frozen(kw_only=True)
class PodFailurePolicy:
    rules: tuple[PodFailurePolicyRule, ...] = ()


@frozen(kw_only=True)
class SuccessPolicyRule:
    succeeded_indexes: str | None = None
    succeeded_count: int | None = None


@frozen(kw_only=True)
class SuccessPolicy:
    rules: tuple[SuccessPolicyRule, ...] = ()


@frozen(kw_only=True)
class JobRetry:
    """Makes a Job run only some indexes of an earlier one."""

    of: str  # the name of that Job
    indexes: str  # such as "7,13,20-22"
    folder: str | None = None  # that Job's folder in the claim for results


@frozen(kw_only=True)
class JobSpec:
    parallelism: int | None = None
    completions: int | None = None
    completion_mode: str | None = None  # NonIndexed, Indexed
    active_deadline_seconds: int | None = None
    backoff_limit: int | None = None
    backoff_limit_per_index: int | None = None
    max_failed_indexes: int | None = None
    pod_failure_policy: PodFailurePolicy | None = None
    pod_replacement_policy: str | None = None  # TerminatingOrFailed, Failed
    success_policy: SuccessPolicy | None = None
    ttl_seconds_after_finished: int | None = None
    suspend: bool | None = None
    manual_selector: bool | None = None
    selector: LabelSelector | None = None
    template: PodTemplateSpec = field(factory=PodTemplateSpec)
    # Kubernetes does not have these two fields.
    each: tuple[str, ...] = ()  # a line of further arguments for each index
    retry: JobRetry | None = None

    UNSUPPORTED = {
        "managedBy": "edgek's own controller runs every Job",
        "scheduling": "the scheduler places each pod on its own",
    }
    IGNORED = {"managedBy": ("kubernetes.io/job-controller",)}

    @property
    def is_indexed(self) -> bool:
        return self.completion_mode == "Indexed"


@frozen(kw_only=True)
class JobStatus:
    conditions: tuple[Condition, ...] = ()
    start_time: datetime | None = None
    completion_time: datetime | None = None
    active: int | None = None
    ready: int | None = None
    terminating: int | None = None
    succeeded: int | None = None
    failed: int | None = None
    completed_indexes: str | None = None
    failed_indexes: str | None = None

    UNSUPPORTED = {"uncountedTerminatedPods": "edgek counts a pod in one transaction"}


@frozen(kw_only=True)
class Job(Workload):
    API_VERSION = "batch/v1"
    KIND = "Job"
    ON_NODE_LOST = OnNodeLost.REPLACE
    GENERATED_LABELS = (COMPLETION_INDEX,)
    spec: JobSpec = field(factory=JobSpec)
    status: JobStatus = field(factory=JobStatus)

    def desired(self) -> int:
        limits = (self.spec.parallelism, self.spec.completions)
        return min((limit for limit in limits if limit is not None), default=1)

    def replaces_lost_pods(self) -> bool:
        """A pod on an unreachable node may still run, which these settings do not allow."""
        spec = self.spec
        retries = 0 not in (spec.backoff_limit, spec.backoff_limit_per_index)
        return retries and spec.pod_replacement_policy != "Failed"


def indexes_of(spec: JobSpec) -> int:
    """Return the indexes that the Job runs, as a mask of `indexset`.

    A Job without indexes numbers its completions in the same way. A work queue counts as one.
    """
    if spec.retry is not None:
        return indexset.parse(spec.retry.indexes)
    return indexset.below(1 if spec.completions is None else spec.completions)


def default_spec(spec: JobSpec) -> JobSpec:
    """Fill in everything that does not depend on the Job's name."""
    if spec.each:
        spec = _default_sweep(spec)
    if spec.parallelism is None:
        spec = fill(spec, completions=1)
    policy = spec.pod_failure_policy
    if policy is not None:
        policy = PodFailurePolicy(rules=tuple(map(_default_rule, policy.rules)))
    return fill(
        evolve(spec, template=defaults.template(spec.template), pod_failure_policy=policy),
        parallelism=1,
        backoff_limit=6 if spec.backoff_limit_per_index is None else 2**31 - 1,
        completion_mode="NonIndexed",
        pod_replacement_policy="TerminatingOrFailed" if policy is None else "Failed",
        suspend=False,
        manual_selector=False,
    )


def _default_sweep(spec: JobSpec) -> JobSpec:
    """A Job's own `backoffLimit` replaces the limit for each index, and its own `parallelism`
    replaces the request that limits how many pods run."""
    usual = sweep.defaults(len(spec.each))
    spec = fill(spec, completion_mode="Indexed", completions=len(spec.each))
    if spec.backoff_limit is None and spec.is_indexed:
        spec = fill(spec, backoff_limit_per_index=usual.backoff_limit_per_index)
    if spec.parallelism is None and usual.cpu is not None:
        spec = evolve(spec, template=_with_cpu(spec.template, usual.cpu))
    return fill(spec, parallelism=usual.parallelism)


def _with_cpu(template: PodTemplateSpec, cpu: str) -> PodTemplateSpec:
    """Give the first container this request, unless a container names an amount of cpu."""
    containers = template.spec.containers
    amounts = ({**it.resources.limits, **it.resources.requests} for it in containers)
    if not containers or any("cpu" in amount for amount in amounts):
        return template
    first, *others = containers
    requests = {**first.resources.requests, "cpu": Quantity.parse(cpu)}
    first = evolve(first, resources=evolve(first.resources, requests=requests))
    return evolve(template, spec=evolve(template.spec, containers=(first, *others)))


def _default_rule(rule: PodFailurePolicyRule) -> PodFailurePolicyRule:
    patterns = (fill(pattern, status="True") for pattern in rule.on_pod_conditions)
    return evolve(rule, on_pod_conditions=tuple(patterns))


def with_defaults(job: Job) -> Job:
    """Generated labels of another Job are replaced, so that an exported Job can be renamed."""
    spec, name = default_spec(job.spec), job.metadata.name
    if not spec.manual_selector and name and _name_problem(name) is None:
        meta = spec.template.metadata
        own = {key: value for key, value in meta.labels.items() if key not in UID_LABELS}
        meta = evolve(meta, labels={**own, **dict.fromkeys(NAME_LABELS, name)})
        spec = evolve(spec, template=evolve(spec.template, metadata=meta))
        if _is_generated(spec.selector):
            spec = evolve(spec, selector=LabelSelector(match_labels={NAME_LABELS[0]: name}))
    labels = job.metadata.labels or spec.template.metadata.labels
    return evolve(job, metadata=evolve(job.metadata, labels=labels), spec=spec)


def _is_generated(selector: LabelSelector | None) -> bool:
    selector = selector or LabelSelector()
    generated = {*NAME_LABELS, *UID_LABELS}
    return not selector.match_expressions and selector.match_labels.keys() <= generated


def _name_problem(name: str) -> str | None:
    if len(name) > LABEL_CHARS_MAX:
        return f"expected at most {LABEL_CHARS_MAX} characters, because the name becomes a label"
    return subdomain_problem(name)


def _validate(found: Findings, job: Job) -> None:
    spec = job.spec
    if spec.manual_selector:
        template_selector(found, spec.selector, spec.template.metadata.labels)
    elif not _is_generated(spec.selector):
        hint = "remove it, or set manualSelector: true"
        found.forbidden("spec.selector", "a Job's selector is generated", hint)
    validate_spec(found, "spec", spec, job.metadata.name)


def validate_spec(found: Findings, at: str, spec: JobSpec, name: str) -> None:
    """Check a defaulted spec, except for its selector. `name` is the Job's."""
    found.at_least(f"{at}.parallelism", spec.parallelism, 0, REPLICAS_MAX)
    found.at_least(f"{at}.completions", spec.completions, 0, _completions_max(spec))
    found.at_least(f"{at}.activeDeadlineSeconds", spec.active_deadline_seconds, 0)
    found.at_least(f"{at}.backoffLimit", spec.backoff_limit, 0)
    found.at_least(f"{at}.backoffLimitPerIndex", spec.backoff_limit_per_index, 0)
    found.at_least(f"{at}.maxFailedIndexes", spec.max_failed_indexes, 0, spec.completions or 0)
    found.at_least(f"{at}.ttlSecondsAfterFinished", spec.ttl_seconds_after_finished, 0)
    found.one_of(f"{at}.completionMode", spec.completion_mode, ("NonIndexed", "Indexed"))
    replacement = ("Failed",) if spec.pod_failure_policy else ("TerminatingOrFailed", "Failed")
    found.one_of(f"{at}.podReplacementPolicy", spec.pod_replacement_policy, replacement)
    _indexes(found, at, spec, name)
    if spec.each:
        _each(found, at, spec)
    if spec.retry is not None:
        _retry(found, f"{at}.retry", spec, spec.retry)
    if spec.pod_failure_policy is not None:
        _failure_policy(found, f"{at}.podFailurePolicy", spec, spec.pod_failure_policy)
    if spec.success_policy is not None:
        _success_policy(found, f"{at}.successPolicy", spec, spec.success_policy)
    template = spec.template
    if template.spec.restart_policy == "Always":  # the default, so it was probably left out
        found.missing(f"{at}.template.spec.restartPolicy", "a Job needs OnFailure or Never")
        template = evolve(template, spec=evolve(template.spec, restart_policy="Never"))
    pod_template(found, f"{at}.template", template, ("OnFailure", "Never"))


def _completions_max(spec: JobSpec) -> int:
    """A Job with `each` has a limit on its lines, which `_each` reports."""
    may_fail = spec.max_failed_indexes
    is_bounded = may_fail is not None and may_fail <= indexset.FAILED_INDEXES_MAX
    if spec.backoff_limit_per_index is None or is_bounded or spec.each:
        return indexset.INDEXES_MAX
    return indexset.FAILED_INDEXES_MAX


def _each(found: Findings, at: str, spec: JobSpec) -> None:
    count = len(spec.each)
    if count > arguments.LINES_MAX:
        found.bad(f"{at}.each", f"expected at most {arguments.LINES_MAX} lines, got {count}")
        return
    size_bytes = sum(len(line.encode(errors="replace")) for line in spec.each)
    found.size(f"{at}.each", size_bytes, arguments.BYTES_MAX)
    if not spec.is_indexed:
        found.forbidden(f"{at}.each", "is allowed only with completionMode: Indexed")
    elif spec.completions != count:
        message = f"expected {count}, the number of lines in `each`"
        found.bad(f"{at}.completions", message, "leave it out")
    for n, line in enumerate(spec.each if size_bytes <= arguments.BYTES_MAX else ()):
        found.check(f"{at}.each[{n}]", arguments.problem(line), line)


def _retry(found: Findings, at: str, spec: JobSpec, retry: JobRetry) -> None:
    found.required(f"{at}.of", retry.of, _name_problem)
    if retry.folder is not None and not _FOLDER.fullmatch(retry.folder):
        problem = "expected the name of one folder, such as fit-0112-0912-7f3a"
        found.check(f"{at}.folder", problem, retry.folder)
    try:
        if not indexset.parse(retry.indexes, 1 if spec.completions is None else spec.completions):
            found.missing(f"{at}.indexes")
    except ValueError as error:
        found.check(f"{at}.indexes", str(error), retry.indexes)


def _indexes(found: Findings, at: str, spec: JobSpec, name: str) -> None:
    if spec.max_failed_indexes is not None and spec.backoff_limit_per_index is None:
        found.missing(f"{at}.backoffLimitPerIndex", "required with maxFailedIndexes")
    if not spec.is_indexed:
        needs = {"backoffLimitPerIndex": spec.backoff_limit_per_index}
        for wire, value in {**needs, "successPolicy": spec.success_policy}.items():
            if value is not None:
                found.forbidden(f"{at}.{wire}", "is allowed only with completionMode: Indexed")
    elif spec.completions is None:
        found.missing(f"{at}.completions", "required with completionMode: Indexed")
    elif name and spec.completions > 0:
        host = f"{name}-{spec.completions - 1}"
        if problem := label_problem(host):
            found.bad("metadata.name", f"gives a pod the invalid host name {host}: {problem}")


def _failure_policy(found: Findings, at: str, spec: JobSpec, policy: PodFailurePolicy) -> None:
    if spec.template.spec.restart_policy == "OnFailure":
        found.forbidden(at, "is allowed only with restartPolicy: Never")
    if len(policy.rules) > RULES_MAX:
        found.bad(f"{at}.rules", f"expected at most {RULES_MAX} rules")
    for n, rule in enumerate(policy.rules):
        here = f"{at}.rules[{n}]"
        found.one_of(f"{here}.action", rule.action, ("FailJob", "FailIndex", "Ignore", "Count"))
        if rule.action == "FailIndex" and spec.backoff_limit_per_index is None:
            found.forbidden(f"{here}.action", "FailIndex needs backoffLimitPerIndex")
        patterns = rule.on_pod_conditions
        found.exactly_one(here, onExitCodes=rule.on_exit_codes, onPodConditions=patterns or None)
        for i, pattern in enumerate(patterns):
            where = f"{here}.onPodConditions[{i}]"
            found.valid(f"{where}.type", pattern.type, qualified_problem)
            found.one_of(f"{where}.status", pattern.status, ("True", "False", "Unknown"))
        if rule.on_exit_codes is not None:
            _exit_codes(found, f"{here}.onExitCodes", spec, rule.on_exit_codes)


def _exit_codes(
    found: Findings, at: str, spec: JobSpec, codes: PodFailurePolicyOnExitCodesRequirement
) -> None:
    names = [container.name for container in spec.template.spec.every_container]
    found.one_of(f"{at}.containerName", codes.container_name, names)
    found.one_of(f"{at}.operator", codes.operator, ("In", "NotIn"))
    if not codes.values:
        found.missing(f"{at}.values")
    elif list(codes.values) != sorted(set(codes.values)):
        found.bad(f"{at}.values", "expected ascending exit codes, each one once")
    elif codes.operator == "In" and 0 in codes.values:
        found.bad(f"{at}.values", "0 is not allowed with In, because it is not a failure")


def _success_policy(found: Findings, at: str, spec: JobSpec, policy: SuccessPolicy) -> None:
    if not 0 < len(policy.rules) <= RULES_MAX:
        found.bad(f"{at}.rules", f"expected 1 to {RULES_MAX} rules")
    for n, rule in enumerate(policy.rules):
        here, most = f"{at}.rules[{n}]", spec.completions or 0
        if rule.succeeded_indexes:
            try:
                most = indexset.parse(rule.succeeded_indexes, most).bit_count()
            except ValueError as error:
                found.check(f"{here}.succeededIndexes", str(error), rule.succeeded_indexes)
        elif rule.succeeded_count is None:
            found.missing(here, "succeededIndexes or succeededCount is required")
        found.at_least(f"{here}.succeededCount", rule.succeeded_count, 1, most)


def _validate_update(found: Findings, old: Job, new: Job) -> None:
    before, after = old.spec, new.spec
    if before.is_indexed and after.completions == after.parallelism:  # an elastic Indexed Job
        before = evolve(before, completions=after.completions)
    if before.suspend and old.status.start_time is None:
        before = evolve(before, template=_with_placement(before.template, after.template))
    hint = "delete the Job and create it again"
    for wire in fields.changed(before, after):
        if wire in _IMMUTABLE:
            found.bad(f"spec.{wire}", IMMUTABLE, hint, code="Immutable")


def _with_placement(old: PodTemplateSpec, new: PodTemplateSpec) -> PodTemplateSpec:
    """Return `old` with what may change in a suspended Job that has never started."""
    spec = evolve(
        old.spec,
        affinity=new.spec.affinity,
        node_selector=new.spec.node_selector,
        tolerations=new.spec.tolerations,
    )
    return PodTemplateSpec(metadata=new.metadata, spec=spec)


KIND = Kind(
    Job,
    categories=("all",),
    home=True,
    indexes={"selector": selector_pair},
    default=with_defaults,
    name_problem=_name_problem,
    validate=_validate,
    validate_update=_validate_update,
)
