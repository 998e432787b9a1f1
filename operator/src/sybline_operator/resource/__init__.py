"""The SyblineCluster resource: its CRD, its types and its validation. Pure."""
