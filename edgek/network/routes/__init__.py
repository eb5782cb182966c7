"""The route model, and pure translations of Ingresses, Gateway API and Middleware into it."""
