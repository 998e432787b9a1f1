"""KEDA's external scaler, which reports the backlog of SyblineQueue resources."""
