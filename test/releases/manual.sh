#!/bin/bash
# Runs the examples in the latest release's manual against this checkout's server and libraries, as
# README.md in this directory describes. The last line of output is "N passed, N failed".
set -u
CDPATH='' cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1
exec </dev/null
. scripts/lib/server.sh
. scripts/lib/checks.sh
. test/releases/history.sh

release=${releases[-1]}
projects=clients/python/integration

# Enter a copy of the checkout that has the release's manual, with the code that its examples need.
# Third-party packages keep their current versions, which the libraries may require.
enter_old_manual()
{
	local old=(README.md clients/{node,python,go}/README.md doc examples "$projects"
		test/docs/prelude test/suites.txt)
	jobq_copy_checkout "$JOBQ_TMP/tree" && cd "$JOBQ_TMP/tree" && rm -r "${old[@]}" &&
		checkout_git archive "${release#*@}" "${old[@]}" | tar -x --no-same-owner &&
		cp "$JOBQ_SRC"/test/docs/prelude/go.{mod,sum} test/docs/prelude/
}

django()
(
	# shellcheck source=clients/python/integration/django/install.sh
	. "$JOBQ_SRC/$projects/django/install.sh"
	cd $projects/django && PGUSER=developer PYTHONPATH=$JOBQ_SRC/clients/python/src:$PWD \
		"$django_python" -m pytest -q --tb=short --ds shop.settings "$@"
)

celery()
(
	# shellcheck source=clients/python/integration/celery/install.sh
	. "$JOBQ_SRC/$projects/celery/install.sh"
	cd $projects/celery &&
		JOBQ_TMP=$JOBQ_TMP "$celery_python" -m pytest -q --tb=short "${@/#/test_celery.py::}"
)

# Of the projects' tests, run only those of the manual's blocks. The others also use private names.
run_examples()
{
	local tasks=shop/test_tasks.py
	bash test/docs/examples.sh 2>&1 | tee "$JOBQ_TMP/examples.log"
	check 'examples.sh finishes' grep -qxE '[0-9]+ passed, [0-9]+ failed' "$JOBQ_TMP/examples.log"
	check 'doc/frameworks/django.md: django' django with_pytest.py $tasks::ConfirmTest \
		$tasks::Committed::test_failed_atomic_task_rolls_back_and_blocks_its_group \
		$tasks::Committed::test_middleware_propagates_the_active_language \
		$tasks::InTransaction::test_queues_are_created_by_migrate_and_on_demand \
		$tasks::Setup::test_manual_examples_match_this_project \
		shop/test_dashboard.py::Dashboard::test_only_active_superusers_have_access \
		shop/test_reuse_threads.py::Persistent::test_tasks_in_a_child_process_reuse_the_connection
	check 'doc/operations/managed-postgresql.md: django' django shop/test_outbox.py
	check 'doc/frameworks/celery.md: celery' celery test_task_is_stored_and_completed_as_a_job \
		test_settings_module_switches_a_packaged_app_to_jobq \
		test_task_commits_or_rolls_back_with_the_transaction \
		test_group_runs_in_order_without_blocking_other_tasks
}

jobq_start fsync=off jobq.test=on
jobq_sql 'CREATE ROLE developer LOGIN CREATEDB; CREATE ROLE support ROLE developer' || exit 1
export JOBQ_BUILT
enter_old_manual || jobq_die "could not extract the manual of $release"
run_examples 2>&1 | "$PYTHON" test/releases/expected.py "${release%@*}"
