from .tasks import interface

urlpatterns = []


@interface.task
def beside_a_view():
    return "found"
