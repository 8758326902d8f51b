# The values from which renderChart starts. Each part has pods of its own, and the optional features are off, so a test
# turns on only what it is about.
profile: full
agent: {sever: {enabled: false, handover: false}}
controller: {watchServices: false, preStopSeconds: 0}
