"""Amazon's own client against our event bridge: amazon.py PROXY TARGET_URL."""

import datetime
import json
import os
import sys

import boto3
from botocore.exceptions import ClientError

proxy, target = sys.argv[1:]
events = boto3.client("events", endpoint_url=f"http://{proxy}", region_name="eu-central-1",
                      aws_access_key_id=os.environ.get("FERROMQ_ACCESS_KEY", "nobody"),
                      aws_secret_access_key=os.environ.get("FERROMQ_SECRET_KEY", "nothing"))

bus = events.create_event_bus(Name="aws", Description="orders")
events.update_event_bus(Name="aws")
assert events.describe_event_bus(Name="aws")["Description"] == "orders"
events.delete_event_bus(Name="nobody")
assert bus["EventBusArn"].endswith("event-bus/aws"), bus
assert "aws" in [bus["Name"] for bus in events.list_event_buses()["EventBuses"]]

pattern = {"source": ["shop"], "detail-type": ["order"], "detail": {"total": [{"numeric": [">", 10]}]}}
rule = events.put_rule(Name="big", EventBusName="aws", EventPattern=json.dumps(pattern))
assert rule["RuleArn"].endswith("rule/aws/big"), rule
put = events.put_targets(Rule="big", EventBusName="aws", Targets=[
    {"Id": "whole", "Arn": target},
    {"Id": "part", "Arn": target, "InputTransformer": {
        "InputPathsMap": {"total": "$.detail.total", "name": "$.detail.name"},
        "InputTemplate": '{"sum": <total>, "who": "<name>"}'}},
    {"Id": "wrong", "Arn": "arn:aws:lambda:eu-central-1:1:function:f"},
])
assert put["FailedEntryCount"] == 1 and put["FailedEntries"][0]["TargetId"] == "wrong", put
assert {one["Id"] for one in events.list_targets_by_rule(Rule="big", EventBusName="aws")["Targets"]} == {"whole", "part"}
described = events.describe_rule(Name="big", EventBusName="aws")
assert described["State"] == "ENABLED" and json.loads(described["EventPattern"]) == pattern, described

connection = events.create_connection(Name="crm", AuthorizationType="API_KEY", AuthParameters={
    "ApiKeyAuthParameters": {"ApiKeyName": "x-key", "ApiKeyValue": "secret"}})
events.update_connection(Name="crm", Description="customers")  # the key stays
described = events.describe_connection(Name="crm")
assert described["AuthParameters"]["ApiKeyAuthParameters"] == {"ApiKeyName": "x-key"}, described
events.create_api_destination(Name="crm", ConnectionArn=connection["ConnectionArn"], HttpMethod="PUT",
                              InvocationEndpoint=target + "/*", InvocationRateLimitPerSecond=100)
destination = events.update_api_destination(Name="crm", Description="orders")["ApiDestinationArn"]
put = events.put_targets(Rule="big", EventBusName="aws", Targets=[
    {"Id": "api", "Arn": destination, "HttpParameters": {"PathParameterValues": ["a b"]}}])
assert put["FailedEntryCount"] == 0, put
assert events.list_targets_by_rule(Rule="big", EventBusName="aws")["Targets"][-1]["Arn"] == destination
assert events.describe_api_destination(Name="crm")["InvocationEndpoint"] == target + "/*"

stored = events.put_events(Entries=[
    {"EventBusName": "aws", "Source": "shop", "DetailType": "order", "Resources": ["arn:x"],
     "Time": datetime.datetime(2026, 1, 31, tzinfo=datetime.UTC),
     "Detail": json.dumps({"total": 42, "name": 'a "quoted" name'})},
    {"EventBusName": "aws", "Source": "shop", "DetailType": "order", "Detail": json.dumps({"total": 1})},
    {"EventBusName": "aws", "Source": "shop", "DetailType": "order", "Detail": "no JSON"},
])
assert stored["FailedEntryCount"] == 1 and stored["Entries"][0]["EventId"], stored
assert stored["Entries"][2]["ErrorCode"], stored

bus_arn, now = bus["EventBusArn"], datetime.datetime.now(datetime.UTC)
archive = events.create_archive(ArchiveName="orders", EventSourceArn=bus_arn, EventPattern=json.dumps(pattern))
assert [one["ArchiveName"] for one in events.list_archives()["Archives"]] == ["orders"]
assert json.loads(events.describe_archive(ArchiveName="orders")["EventPattern"]) == pattern
replay = events.start_replay(ReplayName="again", EventSourceArn=archive["ArchiveArn"], Destination={"Arn": bus_arn},
                             EventStartTime=now - datetime.timedelta(hours=1), EventEndTime=now)
assert replay["State"] in ("RUNNING", "COMPLETED"), replay
events.delete_archive(ArchiveName="orders")

matches = events.test_event_pattern(EventPattern=json.dumps(pattern), Event=json.dumps(
    {"id": "1", "account": "1", "source": "shop", "time": "2026-01-31T00:00:00Z", "region": "r", "resources": [],
     "detail-type": "order", "detail": {"total": 11}}))
assert matches["Result"] is True
try:
    events.put_rule(Name="bad", EventBusName="aws", EventPattern='{"source": "shop"}')
    raise AssertionError("a bad pattern was taken")
except events.exceptions.InvalidEventPatternException:
    pass
try:
    events.describe_rule(Name="nobody", EventBusName="aws")
    raise AssertionError("a rule was found that is not there")
except events.exceptions.ResourceNotFoundException:
    pass
try:
    events.list_partner_event_sources(NamePrefix="x")
    raise AssertionError("what is not served was answered")
except ClientError as error:
    assert "not supported" in str(error), error
noon = events.put_rule(Name="noon", ScheduleExpression="cron(0 12 * * ? *)", Tags=[{"Key": "team", "Value": "a"}])["RuleArn"]
assert noon.endswith(":rule/noon"), noon
events.put_targets(Rule="noon", Targets=[{"Id": "1", "Arn": target, "Input": '{"report": "sales"}'}])
assert events.describe_rule(Name="noon")["ScheduleExpression"] == "cron(0 12 * * ? *)"
assert events.list_rule_names_by_target(TargetArn=target)["RuleNames"] == ["noon"]
events.tag_resource(ResourceARN=noon, Tags=[{"Key": "stage", "Value": "test"}])
events.untag_resource(ResourceARN=noon, TagKeys=["team"])
assert events.list_tags_for_resource(ResourceARN=noon)["Tags"] == [{"Key": "stage", "Value": "test"}]
try:
    events.put_rule(Name="often", ScheduleExpression="rate(1 minutes)")
    raise AssertionError("a bad schedule was taken")
except ClientError as error:
    assert "rate(1 minutes)" in str(error), error
events.put_rule(Name="often", ScheduleExpression="rate(5 minutes)", State="DISABLED")
pages = list(events.get_paginator("list_rules").paginate(PaginationConfig={"PageSize": 1}))
assert [[rule["Name"] for rule in page["Rules"]] for page in pages] == [["noon"], ["often"]], pages
events.disable_rule(Name="big", EventBusName="aws")
assert events.describe_rule(Name="big", EventBusName="aws")["State"] == "DISABLED"
events.enable_rule(Name="big", EventBusName="aws")
print(stored["Entries"][0]["EventId"])
