# An example for three nodes. Put the two other files beside it:
#
#   tenure token new prometheus --role observer > tenure.token
#   tenure secret authority photos.secret --cluster photos > photos.pem
#
# For nodes that serve plain HTTP, for example on loopback, remove `scheme`, `authorization` and `tls_config`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - tenure-alerts.yml

scrape_configs:
  - job_name: tenure
    scheme: https
    authorization:
      credentials_file: tenure.token
    tls_config:
      ca_file: photos.pem
    static_configs:
      - targets: ["10.0.0.1:7480", "10.0.0.2:7480", "10.0.0.3:7480"]
        labels:
          cluster: photos
