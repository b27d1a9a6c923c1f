# shellcheck shell=bash
# Everything Airflow needs to use jobq as its Celery broker. Source this file. The URL has no host,
# user or database, so libpq takes them from the PG variables.
export AIRFLOW__CORE__EXECUTOR=CeleryExecutor
export AIRFLOW__CELERY__BROKER_URL=jobq:///
# Airflow turns on task_acks_late by default.
export AIRFLOW__CELERY__EXTRA_CELERY_CONFIG='{
	"broker_transport": "jobq.celery:Transport",
	"task_reject_on_worker_lost": true
}'
