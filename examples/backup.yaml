# A cluster that backs up every five minutes, and restores its latest backup when it is created again without disks.
# docs/operations/backup.md is the guide. The bucket and this Secret must exist:
#   kubectl create secret generic s3 --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
apiVersion: sybline.io/v1alpha1
kind: SyblineCluster
metadata:
  name: orders
spec:
  backup:
    s3:
      url: s3://backups/orders
      endpoint: https://s3.example     # leave it out for Amazon S3, and set region instead
      secretName: s3
    schedule: "*/5 * * * *"
    verifySchedule: "0 5 * * 0"
  bootstrap:
    from:
      ifNone: Empty                    # the first installation has nothing to restore
