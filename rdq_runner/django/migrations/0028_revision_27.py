from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0027_revision_26"),)
    operations = (InstallSchema(27),)
