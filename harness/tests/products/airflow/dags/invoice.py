"""A DAG that runs once. Its task posts an invoice with an idempotency key."""

from datetime import datetime

from airflow.decorators import dag, task


@dag(schedule="@once", start_date=datetime(2025, 1, 1), is_paused_upon_creation=False)
def invoice():
    @task(retries=2)
    def send(run_id=None):
        import requests

        response = requests.post(
            "http://billing:8080/invoices",
            json={"amount": 10},
            headers={"Idempotency-Key": run_id},
            timeout=30,
        )
        response.raise_for_status()

    send()


invoice()
